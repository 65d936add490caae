package meta

import (
	"slices"
	"strings"

	"tidal/node/api"
	"tidal/node/internal/format/wire"
)

// revokedName returns the key of a revocation's record. Those of serials sort before those of keys.
func revokedName(r wire.Revocation) string {
	if r.Key != "" {
		return prefixRevokedKey + r.Key
	}
	return prefixRevoked + r.Serial
}

func sortRevocations(all []wire.Revocation) {
	slices.SortFunc(all, func(a, b wire.Revocation) int {
		if a.Key == "" && b.Key == "" {
			return strings.Compare(a.Serial, b.Serial)
		}
		return strings.Compare(a.Key, b.Key)
	})
}

func revocationRecord(r *wire.Revocation) Change {
	if r.Key != "" {
		return Change{Key: []byte(revokedName(*r)), Value: wire.AppendKeyRevocation(nil, r)}
	}
	return Change{Key: []byte(revokedName(*r)), Value: wire.AppendRevocation(nil, r)}
}

func (d *draft) putRevocation(r wire.Revocation) {
	d.Revoked = put(d.Revoked, r, revokedName)
	d.record(revocationRecord(&r))
}

// KeyRevoked reports whether a public key, given as its SHA-256 in hex, is refused.
func (v *View) KeyRevoked(key string) bool {
	r, found := find(v.Revoked, prefixRevokedKey+key, revokedName)
	return found && !r.Deferred
}

// KeyListed reports whether a key is revoked, or will be once no member depends on it.
func (v *View) KeyListed(key string) bool {
	_, found := find(v.Revoked, prefixRevokedKey+key, revokedName)
	return found
}

// SerialRevoked reports whether a certificate is refused for its serial number alone.
func (v *View) SerialRevoked(serial string) bool {
	r, found := find(v.Revoked, prefixRevoked+serial, revokedName)
	return found && !r.Deferred
}

// countRevoked returns the number of entries that fade, or of the others.
func (v *View) countRevoked(fading bool) (n int) {
	for i := range v.Revoked {
		if v.Revoked[i].Fading == fading {
			n++
		}
	}
	return n
}

// revokeOnRequest revokes what an operator names, also if a member depends on it. A full list does not hold up the
// revocation of a key in the registry.
func (d *draft) revokeOnRequest(r wire.Revocation) wire.MetaAnswer {
	if public := r.Public(); public.Check() != nil {
		return refuse("serial %q cannot be revoked", r.Serial)
	}
	if !d.tracksKeys() {
		return d.revoke(r)
	}
	if listed, found := find(d.Revoked, revokedName(r), revokedName); found {
		// The operator may know of a certificate that outlasts a fading entry.
		if !listed.Deferred && !listed.Fading {
			return wire.MetaAnswer{}
		}
		r.Life = listed.Life
		r.Epoch = d.epoch()
		d.putRevocation(r)
		return wire.MetaAnswer{Changed: true}
	}
	enrolled := d.EnrolledKey(r.Key)
	if enrolled != nil {
		r.Life = d.longestLife(enrolled)
	}
	if n := d.countRevoked(false); n >= api.MaxRevoked && enrolled == nil && !hasIssuer(d.Trust.Issuers, r.Key) {
		return conflict("%d certificates are revoked, which is the limit: `tidal certs rotate` ends them all, and empties the list", n)
	}
	return d.revoke(r)
}

// revoke lists a certificate or a key. There is no undo: an operator can issue a new certificate instead.
func (d *draft) revoke(r wire.Revocation) wire.MetaAnswer {
	if listed, found := find(d.Revoked, revokedName(r), revokedName); found && (!listed.Deferred || r.Deferred) {
		return wire.MetaAnswer{}
	}
	if d.tracksKeys() {
		r.Epoch = d.epoch()
		d.putRevocation(r)
		return wire.MetaAnswer{Changed: true}
	}
	if len(d.Revoked) >= api.MaxRevoked {
		return conflict("%d certificates are revoked, which is the limit at feature level %d: run `tidal cluster finalize` (it cannot be undone)", len(d.Revoked), d.Level)
	}
	d.putRevocation(r)
	return wire.MetaAnswer{Changed: true}
}

// revokeEnrolled revokes a key that has left the registry. Only the issuers certify a key that a token has enrolled for
// a client, so its entry can fade.
func (d *draft) revokeEnrolled(e *wire.Enrolment, reason string, deferred bool) wire.MetaAnswer {
	r := wire.Revocation{Key: e.Key, Reason: reason}
	if d.tracksKeys() {
		r.RevocationState = wire.RevocationState{Deferred: deferred, Life: d.longestLife(e), Fading: api.NodeOf(e.Identity) == ""}
	}
	return d.revoke(r)
}

// SameRevocations reports whether the lists of two views are one. Each change makes a new list.
func SameRevocations(a, b []wire.Revocation) bool {
	return len(a) == len(b) && (len(a) == 0 || &a[0] == &b[0])
}
