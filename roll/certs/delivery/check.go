package delivery

import (
	"context"
	"crypto/x509"
	"errors"
	"fmt"
	"net/url"
	"slices"
	"strings"
	"time"

	"tidal/node/kit/files"
	"tidal/pki"
	"tidal/pki/certchain"
	"tidal/pki/certrules"
	"tidal/roll/contexts"
	"tidal/roll/recipe"
)

// Check judges every certificate that can stop the cluster or a known client. Those for clients must also be
// valid for the given names. It logs in to a machine only for tls.sign and tls.clients.
func (s *System) Check(ctx context.Context, names []string) ([]*Checked, error) {
	clientTLS, err := contexts.ClientTLS(s.Target.Files())
	if err != nil {
		return nil, err
	}
	f, err := s.readFolder()
	if err != nil {
		return nil, err
	}

	c := checker{folder: f, roots: clientTLS.RootCAs, names: names}
	if s.Cluster.Config.HasSigner() {
		if c.ownStores, err = s.trustStores(nil); err != nil {
			return nil, err
		}
	}

	all := slices.Concat(concurrently(holdersOf(s.Cluster), func(h holder) []*Checked { return c.checkHolder(ctx, h) })...)
	memberPorts, err := s.checkMemberPorts(ctx, f, all)
	if err != nil {
		return nil, err
	}
	inFolder, err := s.checkFolder(f)
	if err != nil {
		return nil, err
	}

	unlisted, err := s.checkUnlistedMembers(ctx, f)
	if err != nil {
		return nil, err
	}

	all = slices.Concat(all, memberPorts, unlisted, inFolder)
	all = append(all, s.checkRecipeCertificate(f, all)...)
	return withAuthoritiesLast(all), ctx.Err()
}

// checker judges the certificates that the recipe names.
type checker struct {
	folder    *folder
	roots     *x509.CertPool // The recipe trusts these.
	ownStores []trustStore   // With tls.sign, it has the same authorities as roots.
	names     []string
}

func (c checker) checkHolder(ctx context.Context, h holder) []*Checked {
	var all []*Checked
	var installed installedFiles
	if h.IsClient() || h.cluster.Config.HasSigner() {
		var err error
		if installed, err = h.readFiles(ctx); err != nil {
			all = append(all, h.describeUnread(err))
		}
	}

	var served []*Checked
	for _, address := range h.Served {
		checked := c.checkAddress(ctx, h, address, installed)
		checked.IsServedForRecipe = true
		served = append(served, checked)
	}
	if h.Name == "" {
		c.checkAdmitsRecipe(h, served)
	}
	all = append(all, served...)

	for i, chain := range installed.chains {
		isServed := slices.ContainsFunc(all, func(checked *Checked) bool { return chain[0].Equal(checked.certificate) })
		if !isServed {
			all = append(all, c.checkFile(h, installed, i))
		}
		if !c.folder.hasAuthority() {
			all = append(all, c.checkAuthorities(h, installed, i)...)
		}
	}
	if h.cluster.Config.HasSigner() {
		all = append(all, c.checkLoadedTrust(ctx, h, installed)...)
	}
	return all
}

// describeUnread tells a machine that does not answer from one whose files tidal cannot renew.
func (h holder) describeUnread(cause error) *Checked {
	checked := unknown(h.kindOfFiles(), h.label(), h.placeOf(h.CertFiles[0]), cause)
	if _, hasAnswered := errors.AsType[*filesError](cause); hasAnswered {
		checked.IsUnusable = true
		checked.Hint = "mend that file, or name the right one in the recipe; until then tidal cannot renew it"
	}
	return checked
}

// checkAdmitsRecipe marks the addresses of a node that all refuse the recipe's certificate, because they may refuse
// other clients too. A single one proves nothing: PostgreSQL, for example, may have an authority of its own for clients.
func (c checker) checkAdmitsRecipe(h holder, served []*Checked) {
	isAdmitted := slices.ContainsFunc(served, func(checked *Checked) bool { return checked.refusal == nil })
	ownIsValid := len(c.folder.client) > 0 && time.Now().Before(c.folder.client[0].Leaf.NotAfter)
	if isAdmitted || !ownIsValid { // An expired one has an entry of its own.
		return
	}

	for _, checked := range served {
		if checked.stopsClients() {
			continue
		}
		checked.State = pki.StateBroken
		checked.Problem = fmt.Sprintf("%s refuses the recipe's client certificate: %v", checked.Path, checked.refusal)
		checked.Hint = "the node's log may show the cause; if you have replaced its trusted authorities, it must read them again"
		if h.RestartForTrust {
			checked.Hint += ", which takes a restart"
		}
	}
}

func (h holder) label() string {
	if h.IsClient() {
		return h.Name
	}
	return h.Node
}

func (h holder) kindOfFiles() string {
	if h.IsClient() {
		return kindClient
	}
	return kindFile
}

func (c checker) checkAddress(ctx context.Context, h holder, address *url.URL, installed installedFiles) *Checked {
	found, err := c.folder.examine(ctx, address)
	if err != nil {
		return unknown(KindServed, h.Node, address.Host, fmt.Errorf("%s makes no handshake: %w", address.Host, err))
	}
	checked := describe(KindServed, h.Node, address.Host, found.chain[0])
	checked.refusal = found.refusal

	issued := installed.leaves()
	if c.folder.hasAuthority() {
		issued, err = c.issuedInFolder(h)
	}
	if len(issued) > 0 {
		checked.Issued = pki.Serial(issued[0])
		err = found.checkServes(issued...)
	}
	if err != nil {
		checked.markStale(err.Error())
	}

	if err = c.verifyAsClient(h, found, installed); err != nil && !checked.stopsClients() {
		checked.State = pki.StateBroken
		checked.Problem = fmt.Sprintf("clients refuse the certificate at %s: %v", address.Host, err)
		if h.Name != "" && !certchain.LeadsTo(found.chain, slices.Concat(installed.bundles...)) {
			checked.Hint = unnamedAuthorityHint
		}
	}
	return checked
}

func (c checker) issuedInFolder(h holder) ([]*x509.Certificate, error) {
	issued, err := pki.ReadCert(c.folder.filesOf(h).Cert)
	if err != nil {
		return nil, err
	}
	return []*x509.Certificate{issued}, nil
}

func (c checker) verifyAsClient(h holder, found endpoint, installed installedFiles) error {
	// A further certificate is for others than tidal. They dial names that the recipe does not know.
	if h.Name != "" {
		if len(installed.bundles) == 0 {
			return nil
		}
		trusted := slices.Concat(installed.bundles...)
		for _, store := range c.ownStores {
			trusted = append(trusted, store.authorities...)
		}
		return certchain.VerifyServer(found.chain, certrules.Pool(trusted...), "")
	}

	// tls.sign keeps the names that the team has chosen. Clients of PostgreSQL and Valkey often verify none.
	host := found.address.Hostname()
	if h.cluster.Config.HasSigner() {
		host = ""
	}
	for _, name := range append([]string{host}, c.names...) {
		if err := certchain.VerifyServer(found.chain, c.roots, name); err != nil {
			return err
		}
	}
	return nil
}

// checkFile judges the certificate in one of tls.cert_files.
func (c checker) checkFile(h holder, installed installedFiles, at int) *Checked {
	leaf := installed.chains[at][0]
	checked := describe(h.kindOfFiles(), h.label(), h.placeOf(h.CertFiles[at]), leaf)
	if installed.isUnconfirmed {
		checked.markStale(checked.Path + " is installed, but its reload is not known to have worked")
	}
	if !c.folder.hasAuthority() {
		return checked
	}

	issued, err := c.issuedInFolder(h)
	if err != nil {
		checked.markStale(err.Error())
		return checked
	}
	checked.Issued = pki.Serial(issued[0])
	if !issued[0].Equal(leaf) {
		checked.markStale(checked.Path + " differs from " + c.folder.filesOf(h).Cert)
	}
	return checked
}

// checkAuthorities judges the authorities on which one of tls.cert_files depends. It looks at each store
// alone, because one machine may have missed the renewal of a root.
func (c checker) checkAuthorities(h holder, installed installedFiles, at int) []*Checked {
	chain := installed.chains[at]
	stores := slices.Concat(h.storesIn(installed), c.ownStores)
	stores = append(stores, trustStore{place: h.placeOf(h.CertFiles[at]), authorities: chain[1:]})

	var all []*Checked
	for _, store := range stores {
		intermediates := slices.DeleteFunc(slices.Clone(chain[1:]), func(ca *x509.Certificate) bool { return ca.CheckSignatureFrom(ca) == nil })
		for _, ca := range certchain.AuthoritiesAbove(chain[0], slices.Concat(store.authorities, intermediates)) {
			if slices.ContainsFunc(store.authorities, ca.Equal) {
				all = append(all, describeAuthority(ca, store.place, h.cluster))
			}
		}
	}
	return all
}

func describeAuthority(ca *x509.Certificate, place string, cluster *recipe.Cluster) *Checked {
	reading := "have the nodes and clients read it"
	if cluster.Config.TLS()[0].RestartForTrust {
		reading = "restart the nodes with `" + restartCommand(cluster) + "` before it expires, because they read it only when they start"
	}

	checked := describe(kindAuthority, ca.Subject.CommonName, place, ca)
	checked.Hint = fmt.Sprintf("have the authority %q renewed, replace it wherever it is trusted, and %s; then this renews the chains: %s --all",
		checked.Name, reading, renewCommand(cluster))
	if !certchain.IsRoot(ca) && cluster.Config.HasSigner() {
		checked.Hint += "; tls.sign must print the renewed intermediate after the certificate, unless the recipe's ca or its ca_files have it"
	}
	if checked.State == pki.StateDue && !checked.IsAboutToExpire(time.Now()) { // The last third of an authority's life takes years.
		checked.State = pki.StateOK
	}
	return checked
}

// withAuthoritiesLast moves the authorities to the end of the list, and keeps each of them only once.
func withAuthoritiesLast(all []*Checked) []*Checked {
	var others, authorities []*Checked
	for _, checked := range all {
		if checked.Kind != kindAuthority || checked.Silent {
			others = append(others, checked)
			continue
		}
		if !slices.ContainsFunc(authorities, func(listed *Checked) bool { return listed.certificate.Equal(checked.certificate) }) {
			authorities = append(authorities, checked)
		}
	}
	return append(others, authorities...)
}

// checkFolder judges the authorities and the clients of the folder. No node serves them, but they can expire too.
func (s *System) checkFolder(f *folder) ([]*Checked, error) {
	if f.dir == "" {
		return nil, nil
	}
	if !f.hasAuthority() {
		return s.checkCopies(nil)
	}

	entries, err := pki.Survey(f.dir, time.Now())
	if err != nil {
		return nil, err
	}
	copies, err := s.checkCopies(entries)

	var all []*Checked
	for _, entry := range entries {
		clientHasAnother := slices.ContainsFunc(copies, func(copied *Checked) bool { return copied.Issued == entry.Serial })
		isHidden := entry.Kind == "node" || (clientHasAnother && entry.State == pki.StateOK)
		if !isHidden {
			all = append(all, &Checked{Entry: entry, IsInFolder: true})
		}
	}
	return append(all, copies...), err
}

// checkRecipeCertificate judges the certificate with which tidal itself connects, unless it is listed already.
func (s *System) checkRecipeCertificate(f *folder, listed []*Checked) []*Checked {
	if len(f.client) == 0 {
		return nil
	}
	own := f.client[0].Leaf
	isListed := slices.ContainsFunc(listed, func(checked *Checked) bool {
		return own.Equal(checked.certificate) || files.AreSame(checked.Path, s.Target.Cert)
	})
	if isListed {
		return nil
	}

	checked := describe(kindClient, "tidal", s.Target.Cert, own)
	checked.Hint = fmt.Sprintf("replace %s, with which tidal itself connects, or name it in tls.clients; see %s#clients", s.Target.Cert, referencePage)
	return []*Checked{checked}
}

// NoteUnnamedFiles names the files with certificates that lie beside those of the nodes, and that the recipe does not
// mention. A node may present one when it dials its peers, as etcd does with --peer-client-cert-file, and no port shows
// that. It may also be a leftover, so this is no failure.
func (s *System) NoteUnnamedFiles(ctx context.Context) {
	holders := holdersOf(s.Cluster)
	named := namedPlaces(holders)

	ofNodes := slices.DeleteFunc(holders, func(h holder) bool { return h.Name != "" })
	listed := concurrently(ofNodes, func(h holder) []string {
		names, _ := h.filesWith(ctx, "BEGIN CERTIFICATE") // The check itself reports a machine that cannot be read.
		return slices.DeleteFunc(names, func(name string) bool { return slices.Contains(named, h.placeOf(name)) })
	})

	names := slices.Compact(slices.Sorted(slices.Values(slices.Concat(listed...))))
	if len(names) > 0 {
		s.Notef("note: nothing watches the certificates in %q on the nodes, because the recipe does not name them; "+
			"if a node or a client uses one, see %s#several-certificates", names, referencePage)
	}
}

// filesWith returns the names of the files in the holder's folder that contain a text.
func (h holder) filesWith(ctx context.Context, text string) ([]string, error) {
	output, err := h.run(ctx, command("list_files_with", text))
	return strings.FieldsFunc(output, func(r rune) bool { return r == '\n' }), err
}
