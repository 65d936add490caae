package delivery

import (
	"bytes"
	"context"
	"crypto/x509"
	"errors"
	"slices"
	"strings"
	"time"

	"tidal/cmd/tidal/internal/shell"
	"tidal/node/unstable/sleep"
	"tidal/pki"
)

// longestWaitForClocks limits the wait until every machine takes a new certificate for valid.
const longestWaitForClocks = time.Minute

const unnamedAuthorityHint = "name the file of its authority in ca_files of its table in the recipe; " +
	"for peers with an authority of their own, a profile takes --set peer_ca=FILE and --set peer_sign=COMMAND"

// renewWithSigner has tls.sign renew the selected certificates, and delivers them. All are signed and
// checked before the first is copied, so a failure of the signer leaves every machine unchanged.
func (s *System) renewWithSigner(ctx context.Context, renewal pki.Renewal, acceptsChanges bool) error {
	holders := holdersOf(s.Cluster)
	if err := checkSelection(renewal, holders); err != nil {
		return err
	}
	f, err := s.readFolder()
	if err != nil {
		return err
	}

	all := f.inspectAll(ctx, holders)
	for _, found := range all {
		if err = f.rememberLoadedTrust(ctx, found); err != nil {
			return err
		}
	}

	selected, err := f.selectForRenewal(all, renewal)
	if err != nil {
		return err
	}
	areAllKnown := !slices.ContainsFunc(all, func(found *inspection) bool { return found.silence != nil })
	if len(selected) == 0 && areAllKnown {
		s.Notef(nothingIsDue)
	}

	renewed, err := s.signAll(ctx, selected, all, acceptsChanges)
	if err != nil {
		return err
	}
	for i, found := range selected {
		if err = f.stage(found, renewed[i]); err != nil {
			return err
		}
	}

	err = s.deliver(ctx, rules{skipsSilentHolders: true})
	if hasEnded := err == nil || shell.CodeOf(err) == shell.ExitDegraded; hasEnded {
		return errors.Join(err, f.removeStaged())
	}
	return err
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
		return shell.WithHint(shell.Usagef("certs renew: --cert-ttl is only for tidal's own authority"), "set the lifetime in the command tls.sign")
	}

	var known []string
	for _, h := range holders {
		known = append(known, h.renewalName())
	}
	slices.Sort(known)
	if unknown := missingFrom(known, renewal.What); len(unknown) > 0 {
		return shell.Usagef("certs renew: the recipe has no certificate %q: want one of %s", unknown[0], strings.Join(slices.Compact(known), ", "))
	}
	return nil
}

// selectForRenewal also selects what an earlier command has signed and not delivered. That is signed
// anew, because the operator may have mended the signer in between.
func (f *folder) selectForRenewal(all []*inspection, renewal pki.Renewal) ([]*inspection, error) {
	now := time.Now()
	isAnyDue := slices.ContainsFunc(all, func(found *inspection) bool { return found.hasFiles() && found.isDue(now) })

	var selected []*inspection
	for _, found := range all {
		if !found.hasFiles() {
			continue
		}
		if err := found.checkRecipeFits(); err != nil {
			return nil, err
		}

		isNamed := renewal.All || slices.Contains(renewal.What, found.renewalName())
		isDue := isAnyDue && found.isDue(now.Add(found.signingSpread()))
		isWanted := isNamed || (isDue && len(renewal.What) == 0)
		canTakeFiles := found.silence == nil || found.isStranded()
		if (isWanted && canTakeFiles) || f.hasStaged(found) {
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

	if i.installed.isUnconfirmed { // The node may still serve the former file.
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
	hasSameIssuer := bytes.Equal(a.RawIssuer, b.RawIssuer)
	return hasSameSubject && hasSameIssuer && slices.Equal(namesOf(a), namesOf(b)) && slices.Equal(rolesOf(a), rolesOf(b))
}

// signAll signs one request at a time, because the serial file of openssl, or a hardware key, has room for only one.
func (s *System) signAll(ctx context.Context, selected, all []*inspection, acceptsChanges bool) ([]wantedFiles, error) {
	stores, err := s.trustStores(all)
	if err != nil {
		return nil, err
	}

	renewed := make([]wantedFiles, len(selected))
	for i, found := range selected {
		if renewed[i], err = s.sign(ctx, found, stores, acceptsChanges); err != nil {
			return nil, err
		}
	}
	for _, files := range renewed {
		if err = awaitClocks(ctx, files.chain[0].NotBefore, all); err != nil {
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
	if s.Client.CA == "" {
		return stores, nil
	}

	own, err := readCertificates(s.Client.CA)
	return append(stores, trustStore{place: s.Client.CA, authorities: own}), err
}

func (s *System) sign(ctx context.Context, found *inspection, stores []trustStore, acceptsChanges bool) (wantedFiles, error) {
	const signerHint = "nothing was copied; tls.sign must read a signing request from stdin, keep its subject, names and usages, " +
		"and print the certificate and its chain without a prompt"

	present := found.installed.chains[0]
	if !slices.ContainsFunc(stores, func(store trustStore) bool { return leadsTo(present, store.authorities) }) {
		return wantedFiles{}, refusef("nothing was copied; "+unnamedAuthorityHint,
			"the certificate of %s comes from %q, which neither the recipe's ca nor any of its ca_files trusts, "+
				"so tidal cannot tell who would refuse a new one", found, present[0].Issuer)
	}

	request, err := newSigningRequest(found.installed)
	if err != nil {
		return wantedFiles{}, refusef("nothing was copied; check tls.key_files", "the certificate of %s cannot be renewed: %v", found, err)
	}
	output, err := s.Cluster.RunSign(ctx, found.ID, request.text)
	if err != nil {
		return wantedFiles{}, refusef(signerHint, "%v", err)
	}

	signed := answer{present: present, stores: stores, now: time.Now()}
	signed.renewed, err = chainInAnswer(output, request.publicKey, signed.present)
	if err == nil {
		err = signed.checkUsable()
	}
	if err != nil {
		return wantedFiles{}, refusef(signerHint, "the answer of tls.sign for %s is wrong: %v", found, err)
	}

	if changes := strings.Join(signed.changes(), "; "); changes != "" {
		if !acceptsChanges {
			hint := "nothing was copied; mend the signer, or add --force if you intend this"
			return wantedFiles{}, refusef(hint, "tls.sign has changed the certificate of %s: %s", found, changes)
		}
		s.Notef("warning: tls.sign has changed the certificate of %s: %s", found, changes)
	}

	s.Notef("tls.sign has signed for %s, until %s", found, signed.renewed[0].NotAfter.Format(time.RFC3339))
	return wantedFiles{chain: signed.renewed, key: request.privateKey}, nil
}

// awaitClocks waits until a moment has passed on every machine. openssl dates a certificate from the
// second of its signing, so a peer whose clock is a little behind would refuse it at first.
func awaitClocks(ctx context.Context, validFrom time.Time, all []*inspection) error {
	for _, found := range all {
		lag := max(found.installed.clockLag, 0)
		wait := time.Until(validFrom.Add(lag))
		if wait > longestWaitForClocks {
			return refusef("nothing was copied; set the clocks of that machine and of the signer",
				"by the clock of %s, a new certificate would not be valid for another %s", found, wait.Round(time.Second))
		}
		if wait > 0 && !sleep.For(ctx, wait) {
			return ctx.Err()
		}
	}
	return nil
}
