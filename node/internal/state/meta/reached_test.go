package meta_test

import (
	"fmt"
	"testing"

	"tidal/node/api"
	"tidal/node/internal/format/wire"
	"tidal/node/internal/state/meta"
)

func (f *registryFixture) create(name string, history bool) *wire.Table {
	f.t.Helper()
	c := wire.MetaCommand{Kind: wire.MetaCreateTable, Name: name, Nodes: []string{"a"}}
	if history {
		c.Kind, c.History.On = wire.MetaCreateHistoryTable, true
	}
	t, _ := f.apply(c, "").TableNamed(name)
	return t
}

func (f *registryFixture) dropTable(t *wire.Table) {
	f.t.Helper()
	f.apply(wire.MetaCommand{Kind: wire.MetaDropTable, Name: t.Name, Table: t.ID}, "")
}

func (f *registryFixture) reach(all ...api.Reached) *meta.View {
	f.t.Helper()
	return f.apply(wire.MetaCommand{Kind: wire.MetaReach, Reached: all}, "")
}

func (f *registryFixture) reserve(table string, revision int64) {
	f.t.Helper()
	f.apply(wire.MetaCommand{Kind: wire.MetaReserve, Reached: []api.Reached{{Table: table, Revision: revision}}}, "")
}

func TestTableFromBeforeLevel4HasAHighCeilingUntilItsOwnerReports(t *testing.T) {
	f := newRegistryFixture(t, wire.Level3)
	silent, reported := f.create("silent", true), f.create("reported", true)
	f.lease("c")
	f.apply(wire.MetaCommand{Kind: wire.MetaRaiseLevel, Level: wire.Level4}, "")
	f.reserve("reported", 3*wire.RevisionStep)
	f.dropTable(silent)
	f.dropTable(reported)
	if a, b := f.create("silent", true).Start, f.create("reported", true).Start; a != wire.Unreported || b != 3*wire.RevisionStep {
		t.Errorf("the tables start at %d and %d", a, b)
	}
}

func TestTableStartsWhereTheLastOfItsNameCouldHaveEnded(t *testing.T) {
	const step = wire.RevisionStep
	f := newRegistryFixture(t, wire.Level4)
	for i, turn := range []struct {
		history         bool
		start, reserved int64
	}{{false, 0, 0}, {true, 0, 0}, {false, step, 0}, {true, step, 9 * step}, {true, 9 * step, 1}, {true, 10 * step, 0}} {
		table := f.create("t", turn.history)
		if table.Start != turn.start {
			t.Fatalf("table %d starts at %d, want %d", i, table.Start, turn.start)
		}
		f.reserve("t", turn.reserved)
		f.dropTable(table)
	}
	if other := f.create("other", true); other.Start != 0 {
		t.Errorf("a new name starts at %d", other.Start)
	}
}

func TestDropBelowLevel4StoresNothing(t *testing.T) {
	f := newRegistryFixture(t, wire.Level3)
	f.dropTable(f.create("t", true))
	if table := f.create("t", true); table.TableMarks != (wire.TableMarks{}) {
		t.Errorf("the table has %+v", table.TableMarks)
	}
}

func TestNameThatLeavesAFullListKeepsItsRevision(t *testing.T) {
	f := newRegistryFixture(t, wire.Level4)
	var all []api.Reached
	for i := range int64(api.MaxReached + 2) {
		all = append(all, api.Reached{Table: fmt.Sprint("t", i), Revision: 100 + i})
	}
	if v := f.reach(all...); len(v.Reached) != api.MaxReached+1 {
		t.Errorf("the list has %d entries", len(v.Reached))
	}
	if forgotten, kept := f.create("t0", true).Start, f.create("t7", true).Start; forgotten != 101 || kept != 107 {
		t.Errorf("the tables start at %d and %d", forgotten, kept)
	}
}
