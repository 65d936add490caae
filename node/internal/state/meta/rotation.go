package meta

import (
	"tidal/node/api"
	"tidal/node/internal/format/wire"
)

// rotate advances a rotation of the certificate authority. Repeating the current phase has no effect, so
// retries are safe. A phase out of order and a second concurrent rotation are refused.
func (d *draft) rotate(c *wire.MetaCommand) wire.MetaAnswer {
	want := api.Rotation(c.Rotation)
	have := api.Rotation(d.Rotation)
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
	if want.Phase == api.RotateTrust && d.tracksKeys() {
		history := d.KeyHistory
		history.Rotations++
		d.putKeyHistory(history)
	}
	d.Rotation = c.Rotation
	d.record(Change{Key: []byte(keyRotation), Value: wire.AppendRotation(nil, &c.Rotation)})
	return wire.MetaAnswer{Changed: true}
}
