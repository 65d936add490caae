package meta

import (
	"cmp"
	"fmt"

	"tidal/node/api"
	"tidal/node/internal/format/wire"
)

// setHistory turns a table's history on, or changes its retention.
func (d *draft) setHistory(c *wire.MetaCommand) wire.MetaAnswer {
	t, exists := d.Table(c.Table)
	if !exists {
		return wire.MetaAnswer{Code: api.CodeTableNotFound, Message: "table " + c.Name + " has been dropped"}
	}
	if t.History == c.History {
		return wire.MetaAnswer{Table: t.ID}
	}
	next := *t
	next.History = c.History
	d.record(d.putTable(&next))
	return wire.MetaAnswer{Changed: true, Table: t.ID}
}

// setReadOnly makes a table refuse writes, or take them again.
func (d *draft) setReadOnly(c *wire.MetaCommand) wire.MetaAnswer {
	return d.changeMarks(c, func(m *wire.TableMarks) { m.ReadOnly = c.ReadOnly })
}

// setLimits changes some limits of a table.
func (d *draft) setLimits(c *wire.MetaCommand) wire.MetaAnswer {
	return d.changeMarks(c, func(m *wire.TableMarks) { m.Limits = m.Limits.Apply(c.Limits) })
}

// setZones replaces the preferred zones of a table.
func (d *draft) setZones(c *wire.MetaCommand) wire.MetaAnswer {
	return d.changeMarks(c, func(m *wire.TableMarks) { m.Zones = c.Zones })
}

// setRestoreMark closes a table for a restore, or opens it.
func (d *draft) setRestoreMark(c *wire.MetaCommand) wire.MetaAnswer {
	return d.changeMarks(c, func(m *wire.TableMarks) { m.Restore = c.Restore })
}

// setDefaults changes some defaults of the cluster.
func (d *draft) setDefaults(c *api.DefaultsChange) wire.MetaAnswer {
	if err := d.Allows(wire.MetaSetDefaults); err != nil {
		return conflict("%s", api.AsError(err).Message)
	}
	next := api.Defaults{
		Limits:         d.Defaults.Limits.Apply(c.Limits),
		NoAccess:       *cmp.Or(c.NoAccess, &d.Defaults.NoAccess),
		PreferredZones: *cmp.Or(c.PreferredZones, &d.Defaults.PreferredZones),
	}
	next.Limits = next.Limits.Under(api.TableLimits{}) // a default of none is no default
	if next == d.Defaults {
		return wire.MetaAnswer{}
	}
	d.Defaults = next
	d.record(Change{Key: []byte(keyDefaults), Value: wire.AppendDefaults(nil, &next)})
	return wire.MetaAnswer{Changed: true}
}

// LimitsOf returns the limits that hold for a table.
func (v *View) LimitsOf(t *wire.Table) api.TableLimits {
	limits := t.Limits.Under(v.Defaults.Limits)
	if v.Level >= wire.Level4 && t.Limits.KeepsByDefault(v.Defaults.Limits) {
		limits.Keep = t.History.Public().DefaultKeep()
	}
	return limits
}

// ZonesOf returns the preferred zones that hold for a table.
func (v *View) ZonesOf(t *wire.Table) api.Zones { return t.Zones.Under(v.Defaults.PreferredZones) }

func (d *draft) changeMarks(c *wire.MetaCommand, change func(*wire.TableMarks)) wire.MetaAnswer {
	if err := d.Allows(c.Kind); err != nil {
		return conflict("%s", api.AsError(err).Message)
	}
	t, exists := d.Table(c.Table)
	if !exists {
		return wire.MetaAnswer{Code: api.CodeTableNotFound, Message: "table " + c.Name + " has been dropped"}
	}
	next := *t
	change(&next.TableMarks)
	if next.TableMarks == t.TableMarks {
		return wire.MetaAnswer{Table: t.ID}
	}
	d.record(d.putTable(&next))
	return wire.MetaAnswer{Changed: true, Table: t.ID}
}

// otherHistory refuses to create a table that exists with another history setting.
func otherHistory(t *wire.Table, want wire.History) wire.MetaAnswer {
	have := "without history"
	if t.History.On {
		have = fmt.Sprintf("with history %s", t.History.Public())
	}
	return wire.MetaAnswer{
		Code:    api.CodeTableExists,
		Message: fmt.Sprintf("table %s exists %s: `tidal tables history %s %s` changes that, and history cannot be turned off", t.Name, have, t.Name, want.Public()),
	}
}
