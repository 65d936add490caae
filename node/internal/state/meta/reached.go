package meta

import (
	"cmp"
	"slices"

	"tidal/node/api"
	"tidal/node/internal/format/wire"
)

// Revisions are fencing tokens, so those of a name must not go back when its table is dropped and created again. A drop
// cannot ask the table, which may have no quorum. So each table has a ceiling in the metadata, which its owner raises
// in time, and a drop leaves that ceiling to the name.

func reachedName(r api.Reached) string { return r.Table }

// reachedBy returns the revision at which a new table of a name begins.
func (v *View) reachedBy(name string) int64 {
	own, _ := find(v.Reached, name, reachedName)
	all, _ := find(v.Reached, "", reachedName)
	return max(own.Revision, all.Revision)
}

func (v *View) loadReached(name string, value []byte) error {
	revision, err := decodeCounter(value)
	v.Reached = put(v.Reached, api.Reached{Table: name, Revision: int64(revision)}, reachedName)
	return err
}

// AllReached returns the revisions at which tables of some names begin, now or later, sorted by name.
func (v *View) AllReached() []api.Reached {
	all := slices.Clone(v.Reached)
	for _, t := range v.Tables {
		if t.Start > 0 {
			all = append(all, api.Reached{Table: t.Name, Revision: t.Start})
		}
	}
	slices.SortFunc(all, func(a, b api.Reached) int { return cmp.Compare(a.Table, b.Table) })
	return all
}

// reach raises the revisions at which tables begin. The owner of an existing table jumps there, unless it is further.
func (d *draft) reach(all []api.Reached) wire.MetaAnswer {
	if err := d.Allows(wire.MetaReach); err != nil {
		return conflict("%s", api.AsError(err).Message)
	}
	for _, r := range all {
		switch t, exists := d.TableNamed(r.Table); {
		case !exists:
			d.remember(r)
		case r.Revision > t.Start:
			next := *t
			next.Start = r.Revision
			d.record(d.putTable(&next))
		}
	}
	return wire.MetaAnswer{Changed: len(d.changes) > 0}
}

// reserve raises the ceilings of tables, or replaces an unreported one.
func (d *draft) reserve(all []api.Reached) wire.MetaAnswer {
	if err := d.Allows(wire.MetaReserve); err != nil {
		return conflict("%s", api.AsError(err).Message)
	}
	for _, r := range all {
		switch t, exists := d.TableNamed(r.Table); {
		case !exists: // it was dropped meanwhile
			d.remember(r)
		case r.Revision > t.Ceiling() || t.Reserved == wire.Unreported:
			d.setReserved(t, r.Revision)
		}
	}
	return wire.MetaAnswer{Changed: len(d.changes) > 0}
}

// markUnreported gives the history tables a ceiling at the step to Level4, when their revisions are still unknown.
func (d *draft) markUnreported() {
	for _, t := range slices.Clone(d.Tables) {
		if t.History.On {
			d.setReserved(t, wire.Unreported)
		}
	}
}

func (d *draft) setReserved(t *wire.Table, revision int64) {
	next := *t
	next.Reserved = revision
	d.record(d.putTable(&next))
}

// remember raises the revision of a name without a table. In a full list, the lowest name leaves its revision to all.
func (d *draft) remember(r api.Reached) {
	if d.Level < wire.Level4 || r.Revision <= d.reachedBy(r.Table) {
		return
	}
	d.Reached = put(d.Reached, r, reachedName)
	d.record(Change{Key: []byte(prefixReached + r.Table), Value: appendCounter(uint64(r.Revision))})
	named := d.Reached
	if named[0].Table == "" {
		named = named[1:]
	}
	if len(named) > api.MaxReached {
		lowest := slices.MinFunc(named, func(a, b api.Reached) int { return cmp.Compare(a.Revision, b.Revision) })
		d.forgetReached(lowest.Table)
		d.remember(api.Reached{Revision: lowest.Revision})
	}
}

func (d *draft) forgetReached(name string) {
	if _, found := find(d.Reached, name, reachedName); found {
		d.Reached = drop(d.Reached, name, reachedName)
		d.record(Change{Key: []byte(prefixReached + name)})
	}
}
