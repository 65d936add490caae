package cluster

import (
	"strings"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"

	"tidal/node/api"
	"tidal/node/internal/disk/identity"
	"tidal/node/internal/disk/store"
	"tidal/node/internal/format/wire"
	"tidal/node/internal/state/meta"
)

func TestMemberAcceptsOneFormationDurably(t *testing.T) {
	fs := vfs.NewCrashableMem()
	db, err := store.Open("db", store.Options{FS: fs})
	if err != nil {
		t.Fatal(err)
	}
	defer db.Close()
	if _, err = identity.Load(db, "prod", "a", api.DiskID{1}, 1); err != nil {
		t.Fatal(err)
	}
	unformed := func() *Cluster {
		c := idleCluster(&meta.View{})
		o := c.o
		o.Identity.Formation, o.DB = nil, db
		return New(o)
	}
	propose := func(c *Cluster, set func(f *wire.Formation)) error {
		f := founders()
		set(&f)
		lowest := wire.Hello{Disk: f.Members[0].Disk, Incarnation: api.Incarnation{Node: f.Members[0].Node, Start: 1}}
		return c.boot.Accept(lowest, wire.AppendFormation(nil, &f))
	}
	f := founders()
	second := wire.Hello{Disk: f.Members[1].Disk, Incarnation: api.Incarnation{Node: f.Members[1].Node, Start: 1}}
	if c := unformed(); api.CodeOf(c.boot.Accept(second, wire.AppendFormation(nil, &f))) != api.CodeForbidden || c.Formed() {
		t.Error("a member that has not the lowest id proposed the cluster")
	}
	for name, set := range map[string]func(f *wire.Formation){
		"another disk of this node": func(f *wire.Formation) { f.Members[0].Disk = api.DiskID{9} },
		"another address":           func(f *wire.Formation) { f.Members[2].Address = "http://elsewhere" },
		"a member less":             func(f *wire.Formation) { f.Members = f.Members[:2] },
		"another member":            func(f *wire.Formation) { f.Members[2].Node = "d" },
		"another name":              func(f *wire.Formation) { f.Cluster = "test" },
		"a level that is too high":  func(f *wire.Formation) { f.Level = wire.Levels().Max + 1 },
	} {
		c := unformed()
		if err = propose(c, set); api.CodeOf(err) != api.CodeForbidden || c.Formed() {
			t.Errorf("%s: %v", name, err)
		}
	}
	if _, found, _ := db.Get(store.NodeKey(store.NodeFormation)); found {
		t.Fatal("what was refused is on the disk")
	}
	c := unformed()
	if err = propose(c, func(*wire.Formation) {}); err != nil || !c.Formed() {
		t.Fatalf("%v, formed %t", err, c.Formed())
	}
	if err = propose(c, func(*wire.Formation) {}); err != nil {
		t.Errorf("the same again: %v", err)
	}
	other := func(f *wire.Formation) { f.ClusterID = api.ClusterID{2} }
	if err = propose(c, other); api.CodeOf(err) != api.CodeForbidden || !strings.Contains(err.Error(), "belongs to cluster id 01") {
		t.Errorf("a second cluster: %v", err)
	}
	if err = propose(c, func(f *wire.Formation) { f.ClusterID = api.ClusterID{} }); api.CodeOf(err) != api.CodeForbidden {
		t.Errorf("no cluster: %v", err)
	}
	// After a crash too: it was synced before it was answered.
	after, err := store.Open("db", store.Options{FS: fs.CrashClone(vfs.CrashCloneCfg{})})
	if err != nil {
		t.Fatal(err)
	}
	defer after.Close()
	who, err := identity.Load(after, "prod", "a", api.DiskID{1}, 1)
	if err != nil || who.Formation == nil || who.Formation.ClusterID != (api.ClusterID{1}) {
		t.Fatalf("on the disk: %+v, %v", who.Formation, err)
	}
	if _, err := identity.Load(after, "test", "a", api.DiskID{1}, 1); err == nil ||
		!strings.Contains(err.Error(), `belongs to cluster "prod" (id 01000000000000000000000000000000), and the configuration says "test"`) {
		t.Errorf("a directory of another cluster: %v", err)
	}
	c.o.Identity, c.o.DB = who, after
	if err := propose(New(c.o), other); api.CodeOf(err) != api.CodeForbidden {
		t.Errorf("a second cluster after a restart: %v", err)
	}
}
