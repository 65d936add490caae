package certwatch

import (
	"bytes"
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"os"
	"slices"
	"sync"
	"time"

	"tidal/node/api"
	"tidal/node/internal/format/apierr"
	"tidal/node/internal/format/wire"
	"tidal/node/internal/front/server"
	"tidal/node/internal/raft/peer"
	"tidal/node/kit/fault"
	"tidal/pki"
	"tidal/pki/certrules"
)

const (
	certsPoll       = 3 * time.Second // between checks of the certificate files
	connectionSweep = time.Second     // between checks for connections to close
)

// Metadata is the part of the cluster's metadata that concerns certificates. Its errors are *api.Error.
type Metadata interface {
	Revocations() []wire.Revocation
	// CatchUp returns once the node acts on all committed changes.
	CatchUp(ctx context.Context) error
	Revoke(ctx context.Context, r api.Revocation) error
	Rotation() api.Rotation
	Rotate(ctx context.Context, r api.Rotation) error
	// MayDeliver returns an error while a node may return to a release that ignores delivered files.
	MayDeliver() error
}

// Clients are the open connections of clients.
type Clients interface {
	Conns() []server.Conn
	Recycle()
	RecycleIf(match func(server.Conn) bool)
	CloseIf(check func(*tls.ConnectionState) error)
	Tidy(now time.Time)
}

// Peers are the open connections to and from other nodes.
type Peers interface {
	Conns() []peer.Conn
	Renew()
	RenewIf(match func(peer.Conn) bool)
	CloseIf(check func(*tls.ConnectionState) error)
}

// Options configure a Watcher.
type Options struct {
	Node, Cluster string
	Keys          *pki.Keypair // nil in a plaintext cluster
	Metadata      Metadata
	Clients       Clients
	Peers         Peers
	Handshakes    *Handshakes // filled by the listener
	Events        func(api.Event)
	Log           *slog.Logger
	CutOnChange   bool // a fault for tests: new certificates close all connections at once
}

// Watcher reloads the node's certificates, enforces revocations and identifies clients.
// It implements server.Certs.
type Watcher struct {
	Metadata
	node, cluster string
	keys          *pki.Keypair // nil in a plaintext cluster
	server        Clients
	net           Peers
	log           *slog.Logger
	cutOnChange   bool
	seen          *Handshakes
	events        func(api.Event)
	announced     map[string]time.Time // by serial; only Run uses it

	revoking sync.Mutex
	revoked  []wire.Revocation // the list that keys has; revoking guards it
	deferred []api.Revocation  // the entries of that list that are not enforced
	caughtUp chan struct{}     // closed by AwaitMissed
}

// New returns a Watcher, which does nothing before Run.
func New(o Options) *Watcher {
	return &Watcher{
		Metadata: o.Metadata, node: o.Node, cluster: o.Cluster, keys: o.Keys, server: o.Clients, net: o.Peers, log: o.Log, cutOnChange: o.CutOnChange,
		seen: o.Handshakes, events: o.Events, announced: map[string]time.Time{}, caughtUp: make(chan struct{}),
	}
}

// Run reloads certificates when their files change, announces those that are due, and closes
// connections whose certificate is expired or revoked.
func (w *Watcher) Run(run context.Context, signals <-chan os.Signal, onSignal func(context.Context)) error {
	look := time.NewTicker(certsPoll)
	tidy := time.NewTicker(connectionSweep)
	defer look.Stop()
	defer tidy.Stop()
	for {
		select {
		case now := <-look.C:
			w.Reload(run)
			w.announceDue(run, now)
		case <-signals:
			onSignal(run)
		case now := <-tidy.C:
			w.RefuseRevoked(run)
			w.renewOutdated()
			w.server.Tidy(now)
		case <-run.Done():
			return nil
		}
	}
}

// renewOutdated renews the peers' connections that use an old certificate of this node, because their handshake
// raced with a reload. Clients reconnect only for a change of the authority: many libraries never resume a stream.
func (w *Watcher) renewOutdated() {
	if w.keys == nil {
		return
	}
	leaf := w.keys.Leaf()
	roots := w.keys.Roots()
	retiring := w.retiringRoot()
	w.server.RecycleIf(func(c server.Conn) bool {
		if retiring == "" {
			return lostRoot(c.Peer, roots)
		}
		return (c.Own != nil && !c.Own.Equal(leaf)) || verifiedBy(c.Peer, retiring)
	})
	w.net.RenewIf(func(c peer.Conn) bool { return c.Own != nil && !c.Own.Equal(leaf) })
}

// retiringRoot returns the fingerprint of the root that a rotation is about to remove, or "".
func (w *Watcher) retiringRoot() string {
	switch r := w.Rotation(); r.Phase {
	case api.RotateIssue, api.RotateSoak, api.RotateDrop:
		return r.Old
	case api.RotateUndo:
		return r.New
	default:
		return ""
	}
}

// verifiedBy reports whether a verified chain of the remote ends in the root.
func verifiedBy(cs *tls.ConnectionState, root string) bool {
	endsInRoot := func(chain []*x509.Certificate) bool { return pki.Fingerprint(chain[len(chain)-1]) == root }
	return slices.ContainsFunc(cs.VerifiedChains, endsInRoot)
}

// lostRoot reports whether the remote was verified, but by none of the roots.
func lostRoot(cs *tls.ConnectionState, roots []*x509.Certificate) bool {
	for _, chain := range cs.VerifiedChains {
		if slices.ContainsFunc(roots, chain[len(chain)-1].Equal) {
			return false
		}
	}
	return len(cs.VerifiedChains) > 0
}

// Reload reads the certificate files. If they have changed, it renews the connections of peers, and after a change of
// the roots also those of clients.
func (w *Watcher) Reload(ctx context.Context) {
	if w.keys == nil {
		return
	}
	before := w.keys.Leaf()
	roots := w.keys.Roots()
	problem := w.keys.Loads().Problem
	changed, err := w.keys.Reload(time.Now())
	switch {
	case err != nil:
		if problem == nil || problem.Error() != err.Error() {
			w.log.ErrorContext(ctx, "new certificates cannot be used: those from before stay in use",
				"error", err.Error(), "serial", pki.Serial(before), "not_after", before.NotAfter)
		}
	case changed:
		now := w.keys.Leaf()
		w.log.InfoContext(ctx, "certificates taken into use", "serial", pki.Serial(now), "not_after", now.NotAfter,
			"serial_before", pki.Serial(before), "roots", len(w.keys.Roots()), "cert_file", w.keys.InUse().Cert, "ca_file", w.keys.InUse().CA)
		if w.cutOnChange {
			w.server.CloseIf(rejectAll)
			w.net.CloseIf(rejectAll)
		}
		if !slices.EqualFunc(roots, w.keys.Roots(), (*x509.Certificate).Equal) {
			w.server.Recycle()
		}
		w.net.Renew()
	case problem != nil:
		w.log.InfoContext(ctx, "the certificate files match the certificates in use again", "serial", pki.Serial(before))
	}
}

// rejectAll makes CloseIf close every connection.
func rejectAll(*tls.ConnectionState) error { return errors.New("a certificate changed") }

// OrderReload reloads the certificates on an operator's order.
func (w *Watcher) OrderReload(ctx context.Context) error {
	if w.keys == nil {
		return errNoCertificates()
	}
	w.Reload(ctx)
	return nil
}

func errNoCertificates() error {
	return apierr.Conflict("this is a plaintext cluster: it has no certificates")
}

// Report describes the node's certificates; nil in plaintext.
func (w *Watcher) Report() *api.Certificates {
	if w.keys == nil {
		return nil
	}
	chain := w.keys.Chain()
	loads := w.keys.Loads()
	leaf := chain[0]
	c := &api.Certificates{
		Serial: pki.Serial(leaf), NotBefore: leaf.NotBefore.UTC(), NotAfter: pki.ValidUntil(chain).UTC(),
		Due: pki.Due(leaf, time.Now()), Revoked: w.revokedCount(), Taken: loads.Taken, Failed: loads.Failed, Since: loads.Since.UTC().Truncate(time.Second),
	}
	c.Identity = identityIn(leaf)
	c.Key = certrules.KeyOf(leaf)
	c.Condemned = w.condemned(c.Serial, c.Key)
	c.Names = certrules.NamesOf(leaf)
	if len(chain) > 1 {
		c.Issuer = pki.Fingerprint(chain[len(chain)-1])
	}
	for _, issuer := range w.keys.Issuers() {
		c.Issuers = append(c.Issuers, pki.Serial(issuer))
	}
	for _, root := range w.keys.Roots() {
		c.Roots = append(c.Roots, api.Root{Fingerprint: pki.Fingerprint(root), Subject: root.Subject.CommonName, NotAfter: root.NotAfter.UTC()})
	}
	if loads.Problem != nil {
		c.Problem = loads.Problem.Error()
	}
	if files := w.keys.Configured(); files.Cert.Path != "" {
		c.Configured = []api.ConfiguredFile{describeFile(api.SettingCert, files.Cert), describeFile(api.SettingCA, files.CA)}
	}
	return c
}

func describeFile(setting string, file pki.ConfiguredFile) api.ConfiguredFile {
	described := api.ConfiguredFile{Setting: setting, Path: file.Path, Outdated: file.IsOutdated}
	if file.WriteError != nil {
		described.Problem = file.WriteError.Error()
	}
	return described
}

// Expiry returns when the node's own certificate expires; nil in plaintext.
func (w *Watcher) Expiry() *time.Time {
	if w.keys == nil {
		return nil
	}
	return new(w.keys.Leaf().NotAfter.UTC())
}

// Lifetime returns that of the node's own certificate; 0 in plaintext.
func (w *Watcher) Lifetime() time.Duration {
	if w.keys == nil {
		return 0
	}
	return pki.Lifetime(w.keys.Leaf())
}

// Handshakes returns the last handshake with each certificate that is not revoked, the most recent first.
func (w *Watcher) Handshakes(now time.Time) []api.Handshake {
	if w.keys == nil {
		return nil
	}
	return slices.DeleteFunc(w.seen.List(now), func(h api.Handshake) bool { return w.keys.Refuses(h.Serial, h.Key) })
}

// RefusedHandshakes returns the last refusal of each client certificate that is not revoked, the most recent first.
func (w *Watcher) RefusedHandshakes(now time.Time) []api.RefusedHandshake {
	if w.keys == nil {
		return nil
	}
	return slices.DeleteFunc(w.seen.ListRefused(now), func(h api.RefusedHandshake) bool { return w.keys.Refuses(h.Serial, h.Key) })
}

// Connections counts the open connections by the certificates at their two ends.
func (w *Watcher) Connections() []api.CertConns {
	if w.keys == nil {
		return nil
	}
	counts := map[api.CertConns]int{}
	count := func(own *x509.Certificate, state *tls.ConnectionState) {
		var c api.CertConns
		if own != nil {
			c.Own = pki.Serial(own)
		}
		if len(state.PeerCertificates) > 0 {
			leaf := state.PeerCertificates[0]
			c.Peer = pki.Serial(leaf)
			c.NotAfter = pki.ValidUntil(state.PeerCertificates).UTC()
			c.Identity = identityIn(leaf)
		}
		counts[c]++
	}
	for _, c := range w.server.Conns() {
		count(c.Own, c.Peer)
	}
	for _, c := range w.net.Conns() {
		count(c.Own, c.Peer)
	}
	out := make([]api.CertConns, 0, len(counts))
	for c, k := range counts {
		c.Count = k
		out = append(out, c)
	}
	api.SortCertConns(out)
	return out
}

var errPlain = errors.New("its connection shows no certificate, in a cluster that is not in plaintext")

// Principal identifies a client. A plaintext cluster listens only on loopback, and all its clients are admins.
func (w *Watcher) Principal(cs *tls.ConnectionState) (api.Principal, error) {
	switch {
	case cs == nil && w.keys != nil:
		return api.Principal{}, errPlain
	case cs == nil:
		return api.Principal{Name: "local", Role: api.RoleAdmin}, nil
	}
	<-w.caughtUp
	if err := w.CheckNotRevoked(cs); err != nil { // the handshake may have preceded the news
		return api.Principal{}, err
	}
	name, role, err := pki.ClientRole(cs, w.cluster)
	if err != nil {
		return api.Principal{}, err
	}
	r, ok := api.ParseRole(role)
	if !ok {
		return api.Principal{}, fmt.Errorf("role %q is not known here", role)
	}
	return api.Principal{Name: name, Role: r}, nil
}

// CheckNotRevoked returns an *api.Error if the client's certificate or one of its issuers is revoked.
// This is the only check of Principal whose result can change while a connection is open.
func (w *Watcher) CheckNotRevoked(cs *tls.ConnectionState) error {
	if err := w.keys.Revoked(cs); err != nil {
		return &api.Error{Code: api.CodeUnauthorized, Message: err.Error()}
	}
	return nil
}

// Deliver implements server.Certs.
func (w *Watcher) Deliver(ctx context.Context, d api.Delivery) (*api.Certificates, error) {
	if w.keys == nil {
		return nil, errNoCertificates()
	}
	if err := w.MayDeliver(); err != nil {
		return nil, err
	}
	err := w.keys.Deliver([]byte(d.Bundle), []byte(d.Chain), time.Now())
	w.Reload(ctx) // also after an error: the bundle may have been stored
	if err == nil {
		return w.Report(), nil
	}
	refusal := &api.Error{Code: api.CodeConflict, Message: err.Error()}
	if known, ok := errors.AsType[*pki.Error](err); ok {
		refusal.Hint = known.Hint
		if known.Code == fault.Usage {
			refusal.Code = api.CodeBadRequest
		}
	}
	return nil, refusal
}

const (
	announceEvery = 24 * time.Hour      // for each certificate that is due
	recentClient  = time.Hour           // a client without a connection counts for this long after its last handshake
	issuerMargin  = 30 * 24 * time.Hour // a third of an authority's lifetime would be years
)

// announceDue logs a warning and emits an event for each certificate that is due: the node's own, its
// issuers', and those of its clients.
func (w *Watcher) announceDue(ctx context.Context, now time.Time) {
	if w.keys == nil {
		return
	}
	maps.DeleteFunc(w.announced, func(_ string, at time.Time) bool { return now.Sub(at) >= announceEvery })
	announce := func(name, serial string, end time.Time) {
		if _, done := w.announced[serial]; done {
			return
		}
		w.announced[serial] = now
		w.log.WarnContext(ctx, "a certificate is due for renewal", "certificate", name, "serial", serial, "not_after", end)
		w.events(api.Event{Kind: api.EventCertificateDue, Member: w.node, From: name, To: end.UTC().Format(time.RFC3339)})
	}
	if leaf := w.keys.Leaf(); pki.Due(leaf, now) {
		announce(identityIn(leaf), pki.Serial(leaf), leaf.NotAfter)
	}
	for _, issuer := range w.keys.Issuers() {
		if pki.Due(issuer, now) && issuer.NotAfter.Sub(now) < marginOf(issuer) {
			announce(issuer.Subject.CommonName, pki.Serial(issuer), issuer.NotAfter)
		}
	}
	for _, h := range w.dueClients(now) {
		announce(h.Identity, h.Serial, h.NotAfter)
	}
}

// dueClients returns the connected and recent clients whose certificates are due, and not revoked.
func (w *Watcher) dueClients(now time.Time) []api.Handshake {
	seen := w.Handshakes(now)
	if !slices.ContainsFunc(seen, func(h api.Handshake) bool { return h.OfClient() && now.After(h.DueAt) }) {
		return nil // without counting thousands of connections
	}
	return api.DueClients(now, recentClient, &api.LocalStatus{Handshakes: seen, Connections: w.Connections()})
}

// marginOf returns the time before its end from which an authority is announced.
func marginOf(authority *x509.Certificate) time.Duration {
	if bytes.Equal(authority.RawIssuer, authority.RawSubject) {
		return certrules.RootMargin
	}
	return issuerMargin
}

// identityIn returns the identity in a verified certificate, which may have other URIs too.
func identityIn(c *x509.Certificate) string {
	for _, u := range c.URIs {
		if u.Scheme == "spiffe" {
			return u.String()
		}
	}
	return ""
}
