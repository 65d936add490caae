package meta

import (
	"tidal/node/api"
	"tidal/node/internal/format/wire"
)

// tracksKeys reports whether the metadata knows the members' certificates, defers revocations and prunes them. Below
// that level every command must have the effect that it had when it was logged, because stored logs are replayed.
func (v *View) tracksKeys() bool { return v.Level >= wire.Level4 }

// changeKeys applies a command atomically.
func (d *draft) changeKeys(c *wire.KeysCommand) wire.MetaAnswer {
	if err := d.Allows(wire.MetaKeys); err != nil {
		return conflict("%s", api.AsError(err).Message)
	}
	before := *d
	var a wire.MetaAnswer
	switch c.Action {
	case wire.KeysPresent:
		d.present(c.Presented)
	case wire.KeysMerge:
		a = d.mergePast(&c.Past)
	case wire.KeysRename:
		a = d.renameNodes(c.Node, c.Add, c.Remove)
	case wire.KeysExtend:
		d.extendIssuer(c.Key, c.Until)
	case wire.KeysPrune:
		d.prune(c.Now, c.Rotated)
	}
	if a.Code != "" {
		*d = before
	}
	a.Changed = len(d.changes) > 0
	return a
}
