package delivery

import (
	"bytes"
	"context"
	"crypto/x509"
	"errors"
	"slices"
	"strings"
	"time"

	"tidal/node/kit/fault"
	"tidal/node/kit/sleep"
	"tidal/pki"
	"tidal/pki/certchain"
)

const unnamedAuthorityHint = "name the file of its authority in ca_files of its table in the recipe; " +
	"for peers with an authority of their own, a profile takes --set peer_ca=FILE and --set peer_sign=COMMAND"

// renewWithSigner has tls.sign renew the selected certificates, and delivers them. The new keys stay on the
// operator's machine only while a roll is open that needs them.
func (s *System) renewWithSigner(ctx context.Context, renewal pki.Renewal, acceptsChanges bool) error {
	if err := checkSelection(renewal, holdersOf(s.Cluster)); err != nil {
		return err
	}
	f, err := s.readFolder()
	if err != nil {
		return err
	}

	askedEarlier := slices.DeleteFunc(holdersOf(s.Cluster), func(h holder) bool { return !f.isAsked(h) })
	failure := s.signAndDeliver(ctx, f, renewal, acceptsChanges)

	// An open roll still needs the staged keys and the list of what was asked.
	if s.Rolls.IsOpen(context.WithoutCancel(ctx), s.Dir) {
		return failure
	}

	// A refused command has changed no node, so the timer need not repeat it.
	if fault.CodeOf(failure) == fault.Refused {
		failure = errors.Join(failure, f.forgetAskedExcept(askedEarlier, holdersOf(s.Cluster)))
	}
	return errors.Join(failure, f.removeStaged())
}

// signAndDeliver has all certificates signed and checked before the first is copied, so a failure of the signer
// leaves every machine unchanged.
func (s *System) signAndDeliver(ctx context.Context, f *folder, renewal pki.Renewal, acceptsChanges bool) error {
	holders := holdersOf(s.Cluster)
	all := f.inspectAll(ctx, holders)
	if err := errors.Join(concurrently(all, func(found *inspection) error { return f.rememberLoadedTrust(ctx, found) })...); err != nil {
		return err
	}

	asked, err := f.selectForRenewal(ctx, all, renewal)
	if err != nil {
		return err
	}
	areAllKnown := !slices.ContainsFunc(all, func(found *inspection) bool { return found.silence != nil })
	if len(asked) == 0 && areAllKnown {
		s.Notef(nothingIsDue)
	}

	reachable := slices.DeleteFunc(slices.Clone(asked), func(found *inspection) bool { return !f.canTakeFiles(found) })
	renewed, err := s.signAll(ctx, reachable, all, signingChoices{acceptsChanges: acceptsChanges, demandsNewKeys: renewal.Rekey})
	if err != nil {
		return err
	}

	// The list also has the holders that cannot take files now, so that the next renewal takes them up.
	for _, found := range asked {
		if err = f.ask(found); err != nil {
			return err
		}
	}
	for i, found := range reachable {
		if err = f.stage(found, renewed[i]); err != nil {
			return err
		}
	}

	err = s.deliver(ctx, rules{skipsSilentHolders: true})
	if hasEnded := err == nil || fault.CodeOf(err) == fault.Degraded; !hasEnded {
		return err
	}
	leftOut := f.settleAsked(ctx, holders)
	if err != nil {
		return errors.Join(err, leftOut)
	}
	return s.unfinished(errors.Join(leftOut, firstSilences(all, renewal)))
}

func (f *folder) canTakeFiles(found *inspection) bool {
	return found.hasFiles() && (found.silence == nil || found.isStranded() || f.hasStaged(found))
}

// firstSilences returns the failures that have kept a holder out of a renewal, although it may answer by now.
func firstSilences(all []*inspection, renewal pki.Renewal) error {
	var silences []error
	for _, found := range all {
		mayBeWanted := len(renewal.What) == 0 || slices.Contains(renewal.What, found.renewalName())
		if !found.hasFiles() && mayBeWanted {
			silences = append(silences, found.silence)
		}
	}
	return errors.Join(silences...)
}

// renewalName returns the argument of `certs renew` that selects the holder.
func (h holder) renewalName() string {
	if h.IsClient() {
		return "client/" + h.Name
	}
	return "node/" + h.Node
}

func checkSelection(renewal pki.Renewal, holders []holder) error {
	if renewal.Life != 0 {
		return fault.WithHint(fault.Usagef("certs renew: --cert-ttl is only for tidal's own authority"), "set the lifetime in the command tls.sign")
	}

	var known []string
	for _, h := range holders {
		known = append(known, h.renewalName())
	}
	slices.Sort(known)
	if unknown := missingFrom(known, renewal.What); len(unknown) > 0 {
		err := fault.Usagef("certs renew: the recipe has no certificate %q: want one of %s", unknown[0], strings.Join(slices.Compact(known), ", "))
		return fault.WithHint(err, "a client's certificate, also tidal's own, needs a table tls.clients.NAME; see docs/systems/reference/certificates.md#clients")
	}
	return nil
}

// selectForRenewal returns the holders that are to be renewed, whether they answer or not. That includes what an earlier
// command has not delivered. It is signed anew, because the operator may have mended the signer in between.
func (f *folder) selectForRenewal(ctx context.Context, all []*inspection, renewal pki.Renewal) ([]*inspection, error) {
	now := time.Now()
	isAnyDue := slices.ContainsFunc(all, func(found *inspection) bool { return found.hasFiles() && found.isDue(now) })

	var selected []*inspection
	for _, found := range all {
		isWanted := renewal.All || slices.Contains(renewal.What, found.renewalName()) || f.awaitsRenewal(found)
		if found.hasFiles() {
			if err := found.checkRecipeFits(); err != nil {
				return nil, err
			}
			isDue := isAnyDue && found.isDue(now.Add(found.signingSpread()))
			needsRenewal := len(renewal.What) == 0 && (isDue || f.awaitsReloadOfTrust(ctx, found))
			isWanted = isWanted || needsRenewal || f.hasStaged(found)
		}

		if isWanted {
			selected = append(selected, found)
		}
	}
	return selected, nil
}

func (i *inspection) isDue(at time.Time) bool {
	return pki.Due(i.installed.leaf(), at) || i.installed.hasExpired()
}

// signingSpread is the time by which a certificate is renewed early if another is due. Those of one renewal are signed
// moments apart, and become due moments apart. Without this, the later ones would need a second roll.
func (i *inspection) signingSpread() time.Duration {
	const longestSpread = 10 * time.Minute
	return min(longestSpread, pki.Lifetime(i.installed.leaf())/10)
}

// checkRecipeFits refuses a table of the recipe that covers different certificates, because a renewal
// would replace one with a copy of the other.
func (i *inspection) checkRecipeFits() error {
	const ownTable = "give each certificate a table of its own, such as tls.certificates.peer"
	installed := i.installed.leaf()

	if err := i.checkLosesNoKey(); err != nil {
		return err
	}
	for at, leaf := range i.installed.leaves() {
		if !isSameIdentity(leaf, installed) {
			return refusef(ownTable, "%s has different certificates in %s and %s", i, i.CertFiles[0], i.CertFiles[at])
		}
	}

	// The node may still serve the former file, also if another node has brought the new one.
	if i.installed.isUnconfirmed || slices.ContainsFunc(holdersOf(i.cluster), i.sharesAllFilesWith) {
		return nil
	}
	for _, e := range i.endpoints {
		if served := e.chain[0]; !isSameIdentity(served, installed) {
			hint := "if you have replaced that file, reload the node; otherwise correct tls.dir and tls.cert_files, or " + ownTable
			return refusef(hint, "%s serves a certificate for %q %q, whose names, usages or issuer differ from those in %s",
				e.address.Host, served.Subject, namesOf(served), i.placeOf(i.CertFiles[0]))
		}
	}
	return nil
}

func isSameIdentity(a, b *x509.Certificate) bool {
	hasSameSubject := slices.Equal(attributesOf(a.Subject), attributesOf(b.Subject))
	hasSameIssuerName := bytes.Equal(a.RawIssuer, b.RawIssuer)
	return hasSameSubject && hasSameIssuerName && slices.Equal(namesOf(a), namesOf(b)) && slices.Equal(rolesOf(a), rolesOf(b))
}

// signingChoices holds the operator's flags for a renewal under tls.sign.
type signingChoices struct{ acceptsChanges, demandsNewKeys bool }

// signing holds what the signing of one certificate needs to know about the others.
type signing struct {
	signingChoices

	stores      []trustStore
	authorities []*x509.Certificate // It has those of the stores, and those of all chains.
}

// signAll signs one request at a time, because the serial file of openssl, or a hardware key, has room for only one.
func (s *System) signAll(ctx context.Context, selected, all []*inspection, choices signingChoices) ([]wantedFiles, error) {
	stores, err := s.trustStores(all)
	if err != nil {
		return nil, err
	}
	run := signing{signingChoices: choices, stores: stores, authorities: authoritiesIn(stores)}
	for _, found := range all {
		for _, chain := range found.chainsInUse() {
			run.authorities = append(run.authorities, chain[1:]...)
		}
	}

	renewed := make([]wantedFiles, len(selected))
	for i, found := range selected {
		// Nodes that share their files must get the same certificate, so it is signed once.
		twin := slices.IndexFunc(selected[:i], func(signed *inspection) bool { return found.sharesAllFilesWith(signed.holder) })
		if twin >= 0 {
			renewed[i] = renewed[twin]
			continue
		}
		if renewed[i], err = s.sign(ctx, found, run); err != nil {
			return nil, err
		}
	}

	for _, wanted := range renewed {
		if err = awaitClocks(ctx, wanted.chain[0].NotBefore, all); err != nil {
			return nil, err
		}
	}
	return renewed, nil
}

func (h holder) storesIn(installed installedFiles) []trustStore {
	var stores []trustStore
	for i, bundle := range installed.bundles {
		stores = append(stores, trustStore{place: h.placeOf(h.CAFiles[i]), authorities: bundle})
	}
	return stores
}

// trustStores returns those of the holders, and the recipe's own.
func (s *System) trustStores(all []*inspection) ([]trustStore, error) {
	var stores []trustStore
	for _, found := range all {
		stores = append(stores, found.storesIn(found.installed)...)
	}
	if s.Target.CA == "" {
		return stores, nil
	}

	own, err := certchain.Read(s.Target.CA)
	return append(stores, trustStore{place: s.Target.CA, authorities: own}), err
}

func (s *System) sign(ctx context.Context, found *inspection, run signing) (wantedFiles, error) {
	const signerHint = "nothing was copied; tls.sign must read a signing request from stdin, keep its subject, names and usages, " +
		"and print the certificate and its chain without a prompt"

	present := found.installed.longestChain()
	if !slices.ContainsFunc(run.stores, func(store trustStore) bool { return certchain.LeadsTo(present, store.authorities) }) {
		return wantedFiles{}, refusef("nothing was copied; "+unnamedAuthorityHint,
			"the certificate of %s comes from %q, which neither the recipe's ca nor any of its ca_files trusts, "+
				"so tidal cannot tell who would refuse a new one", found, present[0].Issuer)
	}

	request, err := s.requestRenewal(ctx, found, run.demandsNewKeys)
	if err != nil {
		return wantedFiles{}, err
	}
	output, err := s.Cluster.RunSign(ctx, found.ID, request.text)
	if err != nil {
		return wantedFiles{}, refusef(signerHint, "%v", err)
	}

	signed := answer{present: present, stores: run.stores, now: time.Now()}
	signed.renewed, err = found.chainInAnswer(output, request.publicKey, run.authorities)
	if err == nil {
		err = signed.checkUsable()
	}
	if err != nil {
		return wantedFiles{}, refusef(signerHint, "the answer of tls.sign for %s is wrong: %v", found, err)
	}

	// A member that the recipe lacks may not trust another root, and tidal cannot check that.
	if len(signed.changesOfTrust()) > 0 && run.acceptsChanges {
		if err = s.checkRecipeHasAllMembers(ctx); err != nil {
			return wantedFiles{}, err
		}
	}
	if changes := strings.Join(signed.changes(), "; "); changes != "" {
		if !run.acceptsChanges {
			hint := "nothing was copied; mend the signer, or add --force if you intend this"
			return wantedFiles{}, refusef(hint, "tls.sign has changed the certificate of %s: %s", found, changes)
		}
		s.Notef("warning: tls.sign has changed the certificate of %s: %s", found, changes)
	}

	s.Notef("tls.sign has signed for %s, until %s", found, signed.renewed[0].NotAfter.Format(time.RFC3339))
	for _, remark := range signed.remarks() {
		s.Notef("warning: the new certificate of %s %s", found, remark)
	}
	return wantedFiles{chain: signed.renewed, key: request.privateKey}, nil
}

func (s *System) requestRenewal(ctx context.Context, found *inspection, demandsNewKey bool) (signingRequest, error) {
	keepsKey, err := s.keepsKey(ctx, found, demandsNewKey)
	if err != nil {
		return signingRequest{}, err
	}

	var request signingRequest
	if keepsKey {
		request, err = found.requestForPresentKey(ctx)
	} else {
		request, err = newSigningRequest(found.installed)
	}
	if err != nil {
		return request, refusef("nothing was copied; check tls.key_files", "the certificate of %s cannot be renewed: %v", found, err)
	}
	return request, nil
}

// awaitClocks waits until a moment has passed on every machine. openssl dates a certificate from the
// second of its signing, so a peer whose clock is a little behind would refuse it at first.
func awaitClocks(ctx context.Context, validFrom time.Time, all []*inspection) error {
	for _, found := range all {
		lag := max(found.installed.clockLag, 0)
		wait := time.Until(validFrom.Add(lag))
		if wait > certchain.LongestWaitForClocks {
			return refusef("nothing was copied; set the clocks of that machine and of the signer",
				"by the clock of %s, a new certificate would not be valid for another %s", found, wait.Round(time.Second))
		}
		if wait > 0 && !sleep.For(ctx, wait) {
			return ctx.Err()
		}
	}
	return nil
}
