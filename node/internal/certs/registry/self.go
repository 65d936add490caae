package registry

import (
	"context"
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

// This file holds the chores that record the node's own key, names and certificate.

// reconnectTime is the longest wait for the connections with peers to move to a new key.
const reconnectTime = 20 * time.Second

// enrolSelf puts the node's key into the registry, unless it is there. In the place of a key that the node must give up,
// or that belongs to another identity, it enrols a new one.
func (u *upkeep) enrolSelf(ctx context.Context, v *meta.View, h *renew.Holder) (err error) {
	public := h.PublicKey()
	key := pki.KeyFingerprint(public)
	e := v.EnrolledKey(key)
	if !v.KeyRevoked(key) && (v.KeyListed(key) || (e != nil && e.Identity != h.Identity())) {
		// The registry forgets the key in use for the next one, and only the record then keeps it from being refused.
		if recorded, _ := v.PresentedBy(u.o.Node); v.Allows(wire.MetaKeys) == nil && recorded.Key != key {
			return nil
		}
		if public, err = h.NextKey(); err != nil {
			return err
		}
		if pki.KeyFingerprint(h.PublicKey()) != key { // the keeper has just switched
			return nil
		}
		key = pki.KeyFingerprint(public)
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
