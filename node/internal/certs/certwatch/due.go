package certwatch

import (
	"bytes"
	"context"
	"crypto/x509"
	"maps"
	"slices"
	"time"

	"tidal/node/api"
	"tidal/pki"
	"tidal/pki/certrules"
)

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

// identityIn returns the identity in a verified certificate, which may have other URIs too.
func identityIn(c *x509.Certificate) string {
	for _, u := range c.URIs {
		if u.Scheme == "spiffe" {
			return u.String()
		}
	}
	return ""
}

// marginOf returns the time before its end from which an authority is announced.
func marginOf(authority *x509.Certificate) time.Duration {
	if bytes.Equal(authority.RawIssuer, authority.RawSubject) {
		return certrules.RootMargin
	}
	return issuerMargin
}
