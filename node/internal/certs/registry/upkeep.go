package registry

import (
	"context"
	"crypto/x509"
	"errors"
	"maps"
	"reflect"
	"slices"
	"time"

	"tidal/node/api"
	"tidal/node/internal/certs/renew"
	"tidal/node/internal/format/wire"
	"tidal/node/internal/state/meta"
	"tidal/pki"
	"tidal/pki/certrules"
)

const (
	upkeepTimeout = 5 * time.Second
	// useResolution is the age from which a client's last use is written again.
	useResolution = 30 * 24 * time.Hour
	// maxIdle is the time without a handshake after which a client is not renewed: expiry no longer ends a forgotten one.
	maxIdle = 365 * 24 * time.Hour
	// slowUpkeep is the interval of the chores that look at all clients.
	slowUpkeep = time.Minute
)

// upkeep makes the metadata agree with what the node knows.
type upkeep struct {
	*Service

	revoked   []wire.Revocation // the list that has been compared with the registry
	described wire.Presented    // the certificate in use
	rekeyed   time.Time         // since when the node has used a key that it has not recorded
	slow      time.Time         // last run of the slow chores
	logged    string
}

func (u *upkeep) step(ctx context.Context) {
	h := u.holder.Load()
	v := u.o.Metadata.View()
	if !u.o.Leased() || v.Allows(wire.MetaRegistry) != nil {
		return
	}
	limited, cancel := context.WithTimeout(ctx, upkeepTimeout)
	defer cancel()
	var errs []error
	if h != nil {
		errs = append(errs, u.republish(limited, v, h.Record()), u.enrolSelf(limited, v, h), u.dropIssuerKey(limited))
	}
	leads := u.o.Metadata.MemberState(u.o.Node).Leads
	if v.Allows(wire.MetaKeys) == nil {
		errs = append(errs, u.present(limited, v), u.enrolHost(limited, v), u.extendIssuers(limited, v))
		if leads {
			errs = append(errs, u.prune(limited, v))
		}
	}
	if leads {
		errs = append(errs, u.sweep(limited, v), u.forgetRevoked(limited, v))
	}
	if time.Since(u.slow) >= slowUpkeep {
		u.slow = time.Now()
		u.trimCache()
		errs = append(errs, u.recordUses(limited, v))
	}
	if err := errors.Join(errs...); err != nil && limited.Err() == nil && err.Error() != u.logged {
		u.logged = err.Error()
		u.o.Log.WarnContext(ctx, "the registry of certificates was not updated", "error", err)
	}
}

func (u *upkeep) sweep(ctx context.Context, v *meta.View) error {
	if !v.NeedsSweep(unix(u.o.Folder.Now())) {
		return nil
	}
	return u.propose(ctx, wire.RegistryCommand{Action: wire.RegistrySweep})
}

// extendIssuers postpones the revocation of a retired issuer while a client that cannot reload uses its certificate.
func (u *upkeep) extendIssuers(ctx context.Context, v *meta.View) error {
	now := u.o.Folder.Now()
	for _, i := range v.Trust.Issuers {
		if i.RevokeAt == 0 || i.RevokeAt > unix(now)+v.Trust.Life/2 {
			continue
		}
		until := min(u.usedUntil(v, i.Key, now), unix(now)+v.Trust.Life)
		if until <= i.RevokeAt {
			continue
		}
		if err := u.proposeKeys(ctx, wire.KeysCommand{Action: wire.KeysExtend, Key: i.Key, Until: until}); err != nil {
			return err
		}
	}
	return nil
}

// usedUntil returns the latest expiry among an issuer's certificates with which enrolled clients have last connected.
func (u *upkeep) usedUntil(v *meta.View, issuer string, now time.Time) (until uint64) {
	// by key, and by serial
	seen := map[string]bool{}
	recorded := map[string]bool{}
	for _, h := range u.o.Handshakes(now) {
		if !seen[h.Key] && h.OfClient() && certrules.NamesIssuer(h.Issuer, issuer) && v.EnrolledKey(h.Key) != nil {
			until = max(until, unix(h.NotAfter))
		}
		seen[h.Key] = true
		recorded[h.Serial] = true
	}
	// A long connection outlasts its entry in a full record, and may then be from any issuer.
	for _, c := range u.o.Connections() {
		if c.Peer != "" && !recorded[c.Peer] && api.NodeOf(c.Identity) == "" && hasLongLife(v, c.Identity) {
			until = max(until, unix(c.NotAfter))
		}
	}
	return until
}

// hasLongLife reports whether an identity has an enrolled key whose certificates outlast the default.
func hasLongLife(v *meta.View, identity string) bool {
	return slices.ContainsFunc(v.Enrolled, func(e *wire.Enrolment) bool { return e.Life > v.Trust.Life && e.Identity == identity })
}

func (u *upkeep) prune(ctx context.Context, v *meta.View) error {
	if len(v.Revoked) == 0 {
		return nil
	}
	rotated := u.rotationEndsAll(v)
	if !v.NeedsPrune(unix(u.o.Folder.Now()), rotated) {
		return nil
	}
	return u.proposeKeys(ctx, wire.KeysCommand{Action: wire.KeysPrune, Rotated: rotated})
}

// forgetRevoked takes a key out of the registry once it or one of its certificates is revoked. Otherwise its holder
// would get another certificate.
func (u *upkeep) forgetRevoked(ctx context.Context, v *meta.View) error {
	if meta.SameRevocations(v.Revoked, u.revoked) {
		return nil
	}
	const shared = 16 // digits that pki.NodeIssuer copies from a key's fingerprint to the end of a serial number
	serials := map[string]bool{}
	for _, r := range v.Revoked {
		if !r.Deferred {
			serials[r.Serial[max(len(r.Serial)-shared, 0):]] = true
		}
	}
	for _, e := range v.Enrolled {
		if e.Key != "" && (v.KeyRevoked(e.Key) || serials[e.Key[:min(len(e.Key), shared)]]) {
			if err := u.propose(ctx, wire.RegistryCommand{Action: wire.RegistryForget, Entry: wire.Enrolment{ID: e.ID}}); err != nil {
				return err
			}
		}
	}
	u.revoked = v.Revoked
	return nil
}

// recordUses writes down which clients have connected since their last recorded use.
func (u *upkeep) recordUses(ctx context.Context, v *meta.View) error {
	last := map[string]time.Time{} // by key
	for _, h := range slices.Backward(u.o.Handshakes(u.o.Folder.Now())) {
		last[h.Key] = h.Last
	}
	for _, e := range v.Enrolled {
		if e.Used != 0 && last[e.Key].Sub(timeOf(e.Used)) >= useResolution {
			use := wire.RegistryCommand{Action: wire.RegistryUse, Entry: wire.Enrolment{ID: e.ID, Used: unix(last[e.Key])}}
			if err := u.propose(ctx, use); err != nil {
				return err
			}
		}
	}
	return nil
}

func (u *upkeep) trimCache() {
	now := u.o.Folder.Now()
	u.mu.Lock()
	defer u.mu.Unlock()
	maps.DeleteFunc(u.chains, func(_ string, c cachedChain) bool { return !c.fresh(now) })
}

// rotationEndsAll reports whether the last rotation ends every certificate from before its start. It says nothing about
// those under any other root that may sign for the cluster. The root that replaces a lost one may have signed before.
func (u *upkeep) rotationEndsAll(v *meta.View) bool {
	isOther := func(root *x509.Certificate) bool {
		return certrules.MaySign(root, u.o.Cluster) && pki.Fingerprint(root) != v.Rotation.New
	}
	if slices.ContainsFunc(u.o.Keys.Roots(), isOther) {
		return false
	}
	if !v.Automatic() {
		return true
	}
	record, err := v.Trust.Signed.Decode()
	return err == nil && slices.ContainsFunc(record.Successions, func(s api.Succession) bool { return certrules.Fingerprint(s.New) == v.Rotation.New })
}

// The chores below record the node's own key, names and certificate.

// reconnectTime is the longest wait for the connections with peers to move to a new key.
const reconnectTime = 20 * time.Second

// enrolSelf puts the node's key into the registry, unless it is there. In the place of a key that the node must give up,
// or that belongs to another identity, it enrols a new one.
func (u *upkeep) enrolSelf(ctx context.Context, v *meta.View, h *renew.Holder) (err error) {
	public := h.PublicKey()
	key := certrules.Fingerprint(public)
	e := v.EnrolledKey(key)
	if !v.KeyRevoked(key) && (v.KeyListed(key) || (e != nil && e.Identity != h.Identity())) {
		// The registry forgets the key in use for the next one, and only the record then keeps it from being refused.
		if recorded, _ := v.PresentedBy(u.o.Node); v.Allows(wire.MetaKeys) == nil && recorded.Key != key {
			return nil
		}
		if public, err = h.NextKey(); err != nil {
			return err
		}
		if certrules.Fingerprint(h.PublicKey()) != key { // the keeper has just switched
			return nil
		}
		key = certrules.Fingerprint(public)
		e = v.EnrolledKey(key)
		if v.KeyListed(key) || (e != nil && e.Identity != h.Identity()) {
			return h.DropNextKey()
		}
	}
	if e != nil {
		return nil
	}
	names := certrules.NamesOf(u.o.Keys.Leaf())
	if own := v.EnrolledNode(u.o.Node); own != nil {
		names = own.Names
	}
	return u.propose(ctx, wire.RegistryCommand{Action: wire.RegistryAdopt, Entry: wire.Enrolment{ID: key, Identity: h.Identity(), Names: names, PublicKey: public, Key: key}})
}

// enrolHost adds the node's host to its names in the registry, after a change of its address.
func (u *upkeep) enrolHost(ctx context.Context, v *meta.View) error {
	own := v.EnrolledNode(u.o.Node)
	if own == nil {
		return nil
	}
	names := u.o.withHost(own.Names)
	if len(names) == len(own.Names) {
		return nil
	}
	return u.proposeKeys(ctx, wire.KeysCommand{Action: wire.KeysRename, Node: u.o.Node, Add: names[len(own.Names):]})
}

// present records the certificate in use. A new key may end the former one, so it is recorded only when
// the connections with peers have moved to it.
func (u *upkeep) present(ctx context.Context, v *meta.View) error {
	p := u.presented()
	recorded, known := v.PresentedBy(u.o.Node)
	if known && recorded.Key != p.Key {
		if u.rekeyed.IsZero() {
			u.rekeyed = time.Now()
		}
		older := func(c api.CertConns) bool { return c.Own != p.Serial && api.NodeOf(c.Identity) != "" }
		if time.Since(u.rekeyed) < reconnectTime && slices.ContainsFunc(u.o.Connections(), older) {
			return nil
		}
	} else {
		u.rekeyed = time.Time{}
	}
	if reflect.DeepEqual(p, recorded) {
		return nil
	}
	return u.proposeKeys(ctx, wire.KeysCommand{Action: wire.KeysPresent, Presented: p})
}

func (u *upkeep) presented() wire.Presented {
	chain := u.o.Keys.Chain()
	p := wire.Presented{Node: u.o.Node, Key: certrules.KeyOf(chain[0]), Serial: pki.Serial(chain[0])}
	if p.Serial == u.described.Serial { // finding the issuers verifies a signature
		return u.described
	}
	for _, c := range u.o.Keys.Issuers() {
		if certrules.NamesIssuer(c.Subject.CommonName, certrules.KeyOf(c)) {
			p.Issuer = certrules.KeyOf(c)
		} else {
			p.Authorities = append(p.Authorities, certrules.KeyOf(c), pki.Serial(c))
		}
	}
	u.described = p
	return p
}
