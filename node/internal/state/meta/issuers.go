package meta

import (
	"bytes"
	"slices"

	"tidal/node/internal/format/wire"
)

// An issuer leaves in two steps. Retired: it stops signing, and the holders of its certificates renew elsewhere.
// Revoked: one lifetime later, unless a client still uses a longer certificate of it.

// Withdrawn reports whether the certificates of an issuer are to be replaced.
func (v *View) Withdrawn(i wire.Issuer) bool {
	m, _ := v.Member(i.Node)
	return i.Retired || m.Leaving || v.KeyRevoked(i.Key)
}

// Signers returns the members that may sign certificates.
func (v *View) Signers() []string {
	var nodes []string
	for _, i := range v.Trust.Issuers {
		if _, member := v.Member(i.Node); member && !v.Withdrawn(i) {
			nodes = append(nodes, i.Node)
		}
	}
	return nodes
}

func (d *draft) putTrust(t wire.Trust) {
	d.Trust = t
	d.record(Change{Key: []byte(keyTrust), Value: wire.AppendTrust(nil, &t)})
}

// publishTrust replaces the trust record with the number base. The proposer has compared the numbers: the metadata
// verifies no signature, and a forged record must not block the real ones. The issuers that the record omits are
// retired, and a retired one stays so.
func (d *draft) publishTrust(t wire.Trust, base uint64) wire.MetaAnswer {
	switch {
	case bytes.Equal(t.Signed.Record, d.Trust.Signed.Record):
		return wire.MetaAnswer{}
	case base != d.Trust.Number:
		return conflict("another operator has changed the trust record meanwhile")
	}
	if longest := max(t.Life, d.Trust.Life); d.tracksKeys() && longest > d.KeyHistory.LongestLife {
		history := d.KeyHistory
		history.LongestLife = longest
		d.putKeyHistory(history)
	}
	listed := t.Issuers
	t.Issuers = slices.Clone(d.Trust.Issuers)
	for n, old := range t.Issuers {
		t.Issuers[n].Retired = old.Retired || !hasIssuer(listed, old.Key)
	}
	for _, i := range listed {
		if !hasIssuer(t.Issuers, i.Key) && !d.KeyListed(i.Key) {
			t.Issuers = append(t.Issuers, wire.Issuer{Node: i.Node, Key: i.Key})
		}
	}
	d.putTrust(t)
	return wire.MetaAnswer{}
}

func hasIssuer(all []wire.Issuer, key string) bool {
	return slices.ContainsFunc(all, func(i wire.Issuer) bool { return i.Key == key })
}

func (d *draft) markRetired(match func(wire.Issuer) bool) {
	t := d.Trust
	t.Issuers = slices.Clone(t.Issuers)
	for n, i := range t.Issuers {
		t.Issuers[n].Retired = i.Retired || match(i)
	}
	if !slices.Equal(t.Issuers, d.Trust.Issuers) {
		d.putTrust(t)
	}
}

func (d *draft) retireIssuer(node string) wire.MetaAnswer {
	match := func(i wire.Issuer) bool { return i.Node == node }
	if !slices.ContainsFunc(d.Trust.Issuers, match) {
		return conflict("node %s is not an issuer", node)
	}
	d.markRetired(match)
	return wire.MetaAnswer{}
}

// NeedsSweep reports whether a sweep at this Unix time would change an issuer.
func (v *View) NeedsSweep(now uint64) bool {
	return slices.ContainsFunc(v.Trust.Issuers, func(i wire.Issuer) bool { return (i.Retired && i.RevokeAt <= now) || v.KeyRevoked(i.Key) })
}

// sweepIssuers sets the deadline of each newly retired issuer, and revokes those whose deadline has come.
func (d *draft) sweepIssuers(now uint64) wire.MetaAnswer {
	if !d.NeedsSweep(now) {
		return wire.MetaAnswer{}
	}
	t := d.Trust
	longest := d.Trust.Life
	if !d.tracksKeys() { // no node extends a deadline
		for _, e := range d.Enrolled {
			longest = max(longest, e.Life)
		}
	}
	t.Issuers = nil
	for _, i := range d.Trust.Issuers {
		switch {
		case i.Retired && i.RevokeAt == 0:
			i.RevokeAt = now + longest
		case i.Retired && i.RevokeAt <= now:
			if a := d.revoke(wire.Revocation{Key: i.Key, Reason: "retired issuer of node " + i.Node}); a.Code != "" {
				return a
			}
			continue
		}
		if !d.KeyRevoked(i.Key) {
			t.Issuers = append(t.Issuers, i)
		}
	}
	d.putTrust(t)
	return wire.MetaAnswer{}
}

// extendIssuer postpones the revocation of a retired issuer.
func (d *draft) extendIssuer(key string, until uint64) {
	n := slices.IndexFunc(d.Trust.Issuers, func(i wire.Issuer) bool { return i.Key == key && i.RevokeAt != 0 && i.RevokeAt < until })
	if n < 0 {
		return
	}
	t := d.Trust
	t.Issuers = slices.Clone(t.Issuers)
	t.Issuers[n].RevokeAt = until
	d.putTrust(t)
}
