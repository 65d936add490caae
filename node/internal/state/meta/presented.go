package meta

import (
	"slices"

	"tidal/node/internal/format/wire"
)

// Each member records the certificate that it presents. A revocation that must not cut a member off is deferred: it is
// listed, the member replaces its key, and the revocation takes effect when no member depends on it.

func presentedNode(p wire.Presented) string { return p.Node }

// PresentedBy returns the certificate that a member has last recorded.
func (v *View) PresentedBy(node string) (wire.Presented, bool) {
	return find(v.Presented, node, presentedNode)
}

func (v *View) putPresented(p wire.Presented) Change {
	v.Presented = put(v.Presented, p, presentedNode)
	return Change{Key: []byte(prefixPresented + p.Node), Value: wire.AppendPresented(nil, &p)}
}

func (d *draft) dropPresented(node string) {
	if _, found := d.PresentedBy(node); found {
		d.Presented = drop(d.Presented, node, presentedNode)
		d.record(Change{Key: []byte(prefixPresented + node)})
	}
}

// present records the certificate of a live member. A delayed command of a former run must not replace a token's key.
func (d *draft) present(p wire.Presented) {
	if d.Live(p.Node) {
		d.record(d.putPresented(p))
	}
}

// replacePresented records that a member will return with a new key, and revokes the key that it has lost. That key is
// not in the registry if the member ran on files.
func (d *draft) replacePresented(node, key string) {
	lost, found := d.PresentedBy(node)
	if !found || lost.Key == key {
		return
	}
	d.record(d.putPresented(wire.Presented{Node: node, Key: key}))
	if d.EnrolledKey(lost.Key) == nil {
		d.revoke(wire.Revocation{Key: lost.Key, Reason: "key of node " + node + ": replaced by a token", RevocationState: wire.RevocationState{Deferred: true}})
	}
}

// presentedByOther reports whether a member other than node runs with a key.
func (v *View) presentedByOther(key, node string) bool {
	return slices.ContainsFunc(v.Presented, func(p wire.Presented) bool { return p.Key == key && p.Node != node })
}

// enrolledKeyOf returns a node's key in the registry, or "". The node may run with it before it has recorded that.
func (v *View) enrolledKeyOf(node string) string {
	if e := v.EnrolledNode(node); e != nil {
		return e.Key
	}
	return ""
}

// CutOff reports whether the peers refuse a member's certificate, and any that it could get for its key.
func (v *View) CutOff(node string) bool {
	p, found := v.PresentedBy(node)
	revoked := func(name string) bool { return v.KeyRevoked(name) || v.SerialRevoked(name) }
	return found && (v.KeyRevoked(p.Key) || v.KeyRevoked(v.enrolledKeyOf(node)) || v.SerialRevoked(p.Serial) || slices.ContainsFunc(p.Authorities, revoked))
}

// Unpresented returns the members that have run and have not recorded a certificate.
func (v *View) Unpresented() (nodes []string) {
	for _, m := range v.Members {
		if _, found := v.PresentedBy(m.Node); !found && !m.Last.IsZero() {
			nodes = append(nodes, m.Node)
		}
	}
	return nodes
}

// Dependents returns the members that a revocation would cut off, or stop from signing.
func (v *View) Dependents(r *wire.Revocation) (nodes []string) {
	covers := func(name string) bool { return name != "" && (name == r.Key || name == r.Serial) }
	for _, p := range v.Presented {
		if covers(p.Key) || covers(v.enrolledKeyOf(p.Node)) || covers(p.Serial) || slices.ContainsFunc(p.Authorities, covers) || (covers(p.Issuer) && v.Live(p.Node)) {
			nodes = append(nodes, p.Node)
		}
	}
	for _, i := range v.Trust.Issuers {
		if covers(i.Key) && slices.Contains(v.Signers(), i.Node) && !i.Retired && !slices.Contains(nodes, i.Node) {
			nodes = append(nodes, i.Node)
		}
	}
	return nodes
}

// condemnSharedKeys makes the members of an automatic cluster give up a key that several of them have.
func (d *draft) condemnSharedKeys() {
	if !d.Automatic() {
		return
	}
	for _, p := range d.Presented {
		if d.presentedByOther(p.Key, p.Node) {
			d.revoke(wire.Revocation{Key: p.Key, Reason: "key of node " + p.Node + ": another node has it too", RevocationState: wire.RevocationState{Deferred: true}})
		}
	}
}

// enforceDeferred puts the deferred revocations into effect on which no member depends.
func (d *draft) enforceDeferred() {
	if len(d.Unpresented()) > 0 {
		return
	}
	for i := range d.Revoked {
		if r := &d.Revoked[i]; r.Deferred && len(d.Dependents(r)) == 0 {
			enforced := *r
			enforced.Deferred = false
			enforced.Epoch = d.epoch()
			d.putRevocation(enforced)
		}
	}
}
