package meta_test

import (
	"strings"
	"testing"
	"time"

	"tidal/node/api"
	"tidal/node/internal/format/wire"
)

func TestHistorySettingIsStoredAndSurvivesChangesOfTheTable(t *testing.T) {
	g := newGroup(t)
	g.form("a", "b", "c")
	hour, manual := wire.History{On: true, Retention: time.Hour}, wire.History{On: true}
	want := func(name string, h wire.History) {
		t.Helper()
		g.reload()
		if table, _ := g.s.View().TableNamed(name); table.History != h {
			t.Fatalf("table %s has history %+v, want %+v", name, table.History, h)
		}
	}
	id := g.apply(wire.MetaCommand{Kind: wire.MetaCreateHistoryTable, Name: "h", Nodes: []string{"a"}, History: hour}).Answer.Table
	want("h", hour)
	g.apply(parse(t, []string{"grant", "b.1.00000001"}))
	if a := g.apply(wire.MetaCommand{Kind: wire.MetaMoveReplica, Table: id, From: "a", To: "b"}).Answer; !a.Changed {
		t.Fatalf("move: %+v", a)
	}
	want("h", hour)

	id = g.apply(wire.MetaCommand{Kind: wire.MetaCreateTable, Name: "plain", Nodes: []string{"a"}}).Answer.Table
	want("plain", wire.History{})
	for _, h := range []wire.History{manual, hour} {
		g.apply(wire.MetaCommand{Kind: wire.MetaSetHistory, Name: "plain", Table: id, History: h})
		want("plain", h)
	}
	if a := g.apply(wire.MetaCommand{Kind: wire.MetaSetHistory, Name: "gone", Table: 99, History: hour}).Answer; a.Code != api.CodeTableNotFound {
		t.Errorf("a dropped table: %+v", a)
	}
}

func TestCreatingAnExistingTableNeverChangesItsHistory(t *testing.T) {
	g := newGroup(t)
	g.form("a")
	create := wire.MetaCommand{Kind: wire.MetaCreateHistoryTable, Name: "h", Nodes: []string{"a"}, History: wire.History{On: true}}
	g.apply(create)
	for _, c := range []wire.MetaCommand{create, {Kind: wire.MetaCreateTable, Name: "h"}} {
		if a := g.apply(c).Answer; a.Code != "" || a.Changed {
			t.Errorf("%s again: %+v", c.Kind, a)
		}
	}
	create.History.Retention = time.Hour
	if a := g.apply(create).Answer; a.Code != api.CodeTableExists || !strings.Contains(a.Message, "tidal tables history h 1h") {
		t.Errorf("with another retention: %+v", a)
	}
}
