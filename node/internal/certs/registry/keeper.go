package registry

import (
	"context"
	"crypto"
	"crypto/x509"
	"errors"
	"fmt"
	"slices"
	"time"

	"tidal/node/internal/certs/renew"
	"tidal/node/internal/state/meta"
	"tidal/pki"
	"tidal/pki/certrules"
)

// maxBackoff is the longest pause of a node whose renewal fails, or that has no lease: its certificate may be the cause.
const maxBackoff = 10 * time.Second

// keeper renews the node's own certificate.
type keeper struct {
	*Service

	seen    string    // the state of the metadata at the last attempt
	last    time.Time // of that attempt
	backoff time.Duration
	logged  time.Time
}

func (k *keeper) step(ctx context.Context) {
	v := k.o.Metadata.View()
	h := k.holder.Load()
	if h == nil {
		if !v.Automatic() || !k.o.Leased() {
			return
		}
		var err error
		if h, err = k.convert(v); err != nil {
			k.report(ctx, fmt.Errorf("the folder for automatic certificates, tls.dir: %w", err))
			return
		}
		k.holder.Store(h)
	}

	// The registry decides the names. Until it has this node, the certificate keeps those that it has.
	names := certrules.NamesOf(k.o.Keys.Leaf())
	enrolledKey := ""
	if own := v.EnrolledNode(k.o.Node); own != nil {
		names = own.Names
		enrolledKey = own.Key
	}
	names = k.o.withHost(names)

	from := k.o.sources(ctx, k.issuer.Load(), names)
	from.Retired = retired(v, h.Record())
	from.Informed = k.o.Leased() && v.Automatic()
	if from.Informed && enrolledKey != "" {
		from.Names = names
	}

	if !k.due(fmt.Sprint(v.Trust.Number, from.Retired, enrolledKey, names, len(from.Added)), h, from.Informed) {
		return
	}

	from.Endpoints = append(addresses(v, v.Signers()), from.Endpoints...)
	if v.Automatic() {
		from.Trust = &v.Trust.Signed
	}
	if slices.Contains(from.Retired, from.Issuer) {
		from.Issuer = ""
	}

	// Once the registry has the next key in place of the present one, the node must switch to it.
	renewal := h.Renew
	if enrolledKey != certrules.Fingerprint(h.PublicKey()) && enrolledKey == nextKeyOf(h) {
		renewal = h.Rekey
	}
	err := renewal(ctx, from)
	if ctx.Err() == nil {
		k.report(ctx, errors.Join(k.noteUnsaved(ctx, err), k.install(ctx, h, from.Added)))
	}
}

// nextKeyOf returns the fingerprint of a holder's next key, or "none".
func nextKeyOf(h *renew.Holder) string {
	if h.HasNextKey() {
		if public, err := h.NextKey(); err == nil {
			return certrules.Fingerprint(public)
		}
	}
	return "none"
}

// noteUnsaved records whether the certificate is only in memory. It returns any other error of a renewal.
func (k *keeper) noteUnsaved(ctx context.Context, err error) error {
	switch {
	case errors.Is(err, renew.ErrUnsaved):
		if before := k.unsaved.Swap(new(err.Error())); *before == "" {
			k.o.Log.WarnContext(ctx, "the certificate is only in memory", "error", err)
		}
		return nil
	case err == nil:
		k.unsaved.Store(new(""))
	}
	return err
}

// due reports whether it is time for an attempt, and records it.
func (k *keeper) due(state string, h *renew.Holder, informed bool) bool {
	pause := h.Interval()
	if !informed || *k.problem.Load() != "" {
		pause = min(pause, k.backoff)
	} else {
		k.backoff = 0
	}
	if state == k.seen && time.Since(k.last) < pause-tick/2 {
		return false
	}
	k.seen = state
	k.last = time.Now()
	k.backoff = min(k.backoff+tick, maxBackoff)
	return true
}

// convert fills the folder of a node that has used files. It keeps the node's key, so that revoking that key also ends
// the certificate in the files. A key that all nodes share is not kept.
func (k *keeper) convert(v *meta.View) (*renew.Holder, error) {
	if renew.Enrolled(k.o.Folder.Dir) {
		return k.o.open()
	}
	r, err := renew.Verify(v.Trust.Signed, k.o.Cluster, renew.Among(k.o.Keys.Roots()))
	if err != nil {
		return nil, err
	}
	pair, err := k.o.Keys.NodeTLS("").GetClientCertificate(nil)
	if err != nil {
		return nil, err
	}
	key, _ := pair.PrivateKey.(crypto.Signer)
	for _, u := range pair.Leaf.URIs {
		if id, err := pki.ParseIdentity(u.String()); err == nil && id.Node == pki.AnyNode {
			key = nil
		}
	}
	return renew.Adopt(k.o.Folder, k.o.identity().String(), key, r)
}

// install takes the holder's certificate and roots into use.
func (k *keeper) install(ctx context.Context, h *renew.Holder, added []*x509.Certificate) error {
	if h.Chain() == nil {
		return nil
	}
	changed, err := k.o.Keys.Hold(k.o.held(h, added), time.Now())
	if changed {
		k.o.Reload(ctx)
	}
	return err
}

// report records the result of an attempt. It logs a failure from the second attempt on, and then hourly: the first one
// may only have been ahead of the other nodes.
func (k *keeper) report(ctx context.Context, err error) {
	if err == nil {
		k.problem.Store(new(""))
		if !k.logged.IsZero() {
			k.logged = time.Time{}
			k.o.Log.InfoContext(ctx, "the certificate renews again")
		}
		return
	}
	if before := k.problem.Swap(new(err.Error())); *before != "" && time.Since(k.logged) >= time.Hour {
		k.logged = time.Now()
		k.o.Log.WarnContext(ctx, "the certificate cannot be renewed", "error", err, "not_after", k.o.Keys.Leaf().NotAfter)
	}
}
