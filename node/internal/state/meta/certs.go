package meta

import (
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

func (v *View) putRevocation(r wire.Revocation) Change {
	v.Revoked = put(v.Revoked, r, revokedName)
	if r.Key != "" {
		return Change{Key: []byte(revokedName(r)), Value: wire.AppendKeyRevocation(nil, &r)}
	}
	return Change{Key: []byte(revokedName(r)), Value: wire.AppendRevocation(nil, &r)}
}

// KeyRevoked reports whether a public key, given as its SHA-256 in hex, is revoked.
func (v *View) KeyRevoked(key string) bool {
	_, found := find(v.Revoked, prefixRevokedKey+key, revokedName)
	return found
}

// revoke revokes a certificate or a key permanently. There is no undo: an operator can issue a new certificate instead.
func (d *draft) revoke(r wire.Revocation) wire.MetaAnswer {
	if (*api.Revocation)(&r).Check() != nil {
		return refuse("serial %q cannot be revoked", r.Serial)
	}
	if _, found := find(d.Revoked, revokedName(r), revokedName); found {
		return wire.MetaAnswer{}
	}
	if len(d.Revoked) >= api.MaxRevoked {
		return conflict("%d certificates are revoked, which is the limit: rotate the authority", len(d.Revoked))
	}
	d.record(d.putRevocation(r))
	return wire.MetaAnswer{Changed: true}
}

// rotate advances a rotation of the certificate authority. Repeating the current phase has no effect, so
// retries are safe. A phase out of order and a second concurrent rotation are refused.
func (d *draft) rotate(c *wire.MetaCommand) wire.MetaAnswer {
	want, have := api.Rotation(c.Rotation), api.Rotation(d.Rotation)
	if err := want.Check(); err != nil {
		return refuse("%s", api.AsError(err).Message)
	}
	same := want.Old == have.Old && want.New == have.New
	switch {
	case same && want.Phase == have.Phase:
		return wire.MetaAnswer{}
	case !have.Active() && want.Phase == api.RotateTrust && (!same || have.Phase == api.RotateUndone):
	case same && api.Follows(have.Phase, want.Phase):
	case have.Active() && !same:
		return conflict("a rotation from root %.16s to root %.16s is in phase %s: finish or undo it first", have.Old, have.New, have.Phase)
	default:
		return conflict("phase %s does not follow phase %q of the rotation to root %.16s", want.Phase, have.Phase, want.New)
	}
	d.Rotation = c.Rotation
	d.record(Change{Key: []byte(keyRotation), Value: wire.AppendRotation(nil, &c.Rotation)})
	return wire.MetaAnswer{Changed: true}
}
