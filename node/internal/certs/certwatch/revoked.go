package certwatch

import (
	"cmp"
	"context"
	"crypto/x509"
	"slices"
	"time"

	"tidal/node/api"
	"tidal/node/internal/state/meta"
	"tidal/pki"
	"tidal/pki/certrules"
)

// missedWait is the time for which a starting node holds its clients back, unless it learns earlier what it has missed.
// Without a quorum it then serves them by the revocations that it has.
const missedWait = 2 * time.Second

// AwaitMissed lets clients in once the node knows the revocations and grants from the time before its start.
func (w *Watcher) AwaitMissed(ctx context.Context) {
	defer close(w.caughtUp)
	if w.keys == nil {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, missedWait)
	defer cancel()
	_ = w.CatchUp(ctx) // see missedWait
}

// RefuseRevoked applies the cluster's revocation list, and closes the connections that use a revoked certificate. It
// looks at the connections on every call: a handshake may have raced with the last change of the list.
func (w *Watcher) RefuseRevoked(ctx context.Context) {
	if w.keys == nil || !w.loadRevoked(ctx) {
		return
	}
	w.server.CloseIf(w.keys.Revoked)
	w.net.CloseIf(w.keys.Revoked)
}

// loadRevoked gives the keys the current list, and reports whether it has entries.
func (w *Watcher) loadRevoked(ctx context.Context) bool {
	w.revoking.Lock()
	defer w.revoking.Unlock()
	list := w.Revocations()
	if meta.SameRevocations(list, w.revoked) {
		return len(list) > 0
	}
	var serials, keys []string
	w.deferred = nil
	for i := range list {
		r := &list[i]
		if r.Deferred {
			w.deferred = append(w.deferred, r.Public())
			continue
		}
		if r.Serial != "" {
			serials = append(serials, r.Serial)
		}
		if r.Key != "" {
			keys = append(keys, r.Key)
		}
	}
	w.keys.Revoke(serials)
	w.keys.RevokeKeys(keys)
	if len(list) != len(w.revoked) {
		w.log.InfoContext(ctx, "revoked certificates are refused", "count", len(list))
	}
	w.revoked = list
	return len(list) > 0
}

func (w *Watcher) revokedCount() uint64 {
	w.revoking.Lock()
	defer w.revoking.Unlock()
	return uint64(len(w.revoked))
}

// Revoked implements server.Certs.
func (w *Watcher) Revoked() []api.Revocation {
	list := w.Revocations()
	out := make([]api.Revocation, 0, len(list))
	for i := range list {
		out = append(out, list[i].Public())
	}
	return out
}

// Revoke implements server.Certs. It refuses to revoke an issuer of this node's certificate: the
// nodes would reject each other, irreversibly.
func (w *Watcher) Revoke(ctx context.Context, r api.Revocation) error {
	covered := func(c *x509.Certificate) bool {
		return r.Covers(pki.Serial(c), certrules.KeyOf(c))
	}
	if w.keys != nil && slices.ContainsFunc(w.keys.Issuers(), covered) {
		return &api.Error{
			Code: api.CodeConflict, Message: cmp.Or(r.Key, r.Serial) + " is the authority that signed the certificate of node " + w.node + ": the nodes would refuse each other for ever",
			Hint: "put another authority in its place first: tidal certs rotate",
		}
	}
	return w.Metadata.Revoke(ctx, r)
}

// condemned reports whether a deferred revocation covers a certificate.
func (w *Watcher) condemned(serial, key string) bool {
	w.revoking.Lock()
	defer w.revoking.Unlock()
	return slices.ContainsFunc(w.deferred, func(r api.Revocation) bool { return r.Covers(serial, key) })
}
