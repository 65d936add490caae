package cluster

import (
	"log/slog"
	"strings"
	"testing"
	"time"

	"tidal/node/api"
	"tidal/node/internal/format/wire"
	"tidal/node/internal/raft/rafthost"
	"tidal/node/internal/state/meta"
)

func TestGateAdmitsOnlyCurrentDisksOfMembers(t *testing.T) {
	w := newMetaFixture(t)
	w.lease("b", 7)
	w.do(wire.MetaCommand{Kind: wire.MetaNoteDisk, Seen: wire.Sighting{Disk: api.DiskID{2}, Incarnation: inc("b", 7), Pass: 50, At: time.Unix(1e9, 0)}})
	hello := func(set func(h *wire.Hello)) wire.Hello {
		h := wire.Hello{Kind: wire.ConnRaft, Cluster: "prod", ClusterID: api.ClusterID{1}, Disk: api.DiskID{2}, Incarnation: inc("b", 7), Pass: 40, Min: 1, Max: 1, Version: "v1"}
		set(&h)
		return h
	}
	for _, test := range []struct {
		name string
		set  func(h *wire.Hello)
		want string // "": admitted
	}{
		{"a member", func(*wire.Hello) {}, ""},
		{"a later start", func(h *wire.Hello) { h.Incarnation.Start, h.Pass = 8, 50 }, ""},
		{"a later start with an older pass", func(h *wire.Hello) { h.Incarnation.Start, h.Pass = 8, 49 }, "is older than the one that ran as node b until 2001-09-09T01:46:40Z: that had start 7 and pass 50, this comes with start 8 and pass 49"},
		{"an earlier start", func(h *wire.Hello) { h.Incarnation.Start, h.Pass = 6, 60 }, "is older than the one that ran as node b until 2001-09-09T01:46:40Z: that had start 7 and pass 50, this comes with start 6 and pass 60"},
		{"a copy", func(h *wire.Hello) { h.Incarnation.Suffix = 9 }, " ran as b.7.00000000, and comes as b.7.00000009 with the same start number: it is a copy of that one"},
		{"an older one without a cluster", func(h *wire.Hello) { h.ClusterID, h.Kind, h.Incarnation.Start = api.ClusterID{}, wire.ConnCall, 6 }, "is older than"},
		{"the release before", func(h *wire.Hello) { h.Version = "v0.8.0-devel+bc802b7" }, ""},
		{"a release that is too old", func(h *wire.Hello) { h.Version = "v0.7.0" }, "roll the cluster to 0.8.0 first"},
		{"a joiner that is too old", func(h *wire.Hello) { h.ClusterID, h.Kind, h.Version = api.ClusterID{}, wire.ConnCall, "v0.7.0" }, "node b runs v0.7.0"},
		{"another disk", func(h *wire.Hello) { h.Disk = api.DiskID{9} }, "its data was replaced"},
		{"another cluster's name", func(h *wire.Hello) { h.Cluster = "test" }, `node b is of cluster "test", node a of cluster "prod"`},
		{"another cluster of the name", func(h *wire.Hello) { h.ClusterID = api.ClusterID{9} }, "one of the two data directories is another cluster's"},
		{"a stranger", func(h *wire.Hello) { h.Incarnation.Node = "d" }, `node d is not a member of cluster "prod"`},
		{"our id", func(h *wire.Hello) { h.Incarnation = inc("a", 6) }, "node id a is taken: a.5.00000000 runs here"},
		{"ourselves", func(h *wire.Hello) { h.Incarnation = inc("a", 5) }, ""},
		{"unformed, with raft", func(h *wire.Hello) { h.ClusterID = api.ClusterID{} }, "does not belong to a cluster yet"},
		{"unformed, with a call", func(h *wire.Hello) { h.ClusterID, h.Kind = api.ClusterID{}, wire.ConnCall }, ""},
	} {
		c := idleCluster(w.state.View())
		c.Metadata.mu.meta.Lead() // it has missed nothing
		err := c.Gate.Admit(hello(test.set))
		if (err == nil) != (test.want == "") || (err != nil && !strings.Contains(err.Error(), test.want)) {
			t.Errorf("%s: %v, want %q", test.name, err, test.want)
		}
		if err == nil {
			continue
		}
		want := api.CodeForbidden
		for _, of := range []string{"is older than", "same start number"} {
			if strings.Contains(err.Error(), of) {
				want = api.CodeWrongDisk // the remote is fenced
			}
		}
		if api.CodeOf(err) != want {
			t.Errorf("%s: code %s, want %s", test.name, api.CodeOf(err), want)
		}
	}
	// A node with possibly stale metadata admits unknown nodes and disks, but no dead or outdated disk.
	b2 := wire.MetaCommand{Kind: wire.MetaAdmitNode, Joiner: wire.Founder{Node: "b", Disk: api.DiskID{9}, Address: "http://b"}}
	behind := idleCluster(w.state.View())
	for name, set := range map[string]func(h *wire.Hello){
		"another disk": func(h *wire.Hello) { h.Disk, h.Incarnation.Start = api.DiskID{9}, 1 },
		"a stranger":   func(h *wire.Hello) { h.Incarnation = inc("d", 1) },
	} {
		if err := behind.Gate.Admit(hello(set)); err != nil {
			t.Errorf("%s, by a node that is behind: %v", name, err)
		}
	}
	w.do(wire.MetaCommand{Kind: wire.MetaExpireLease, Incarnation: inc("b", 7)})
	w.do(wire.MetaCommand{Kind: wire.MetaReplaceDisk, Node: "b"})
	w.do(b2)
	dead := idleCluster(w.state.View())
	if err := dead.Gate.Admit(hello(func(h *wire.Hello) { h.Incarnation.Start = 8 })); err == nil || !strings.Contains(err.Error(), "can never be used again") {
		t.Errorf("a disk that was replaced: %v", err)
	}
	if err := dead.Gate.Admit(hello(func(h *wire.Hello) { h.Disk, h.Incarnation.Start = api.DiskID{9}, 1 })); err != nil {
		t.Errorf("the disk in its place: %v", err)
	}
	// A node that has not read the members yet admits unknown nodes.
	if err := idleCluster(&meta.View{}).Gate.Admit(hello(func(h *wire.Hello) { h.Incarnation.Node = "d" })); err != nil {
		t.Errorf("before the members are known: %v", err)
	}
}

func TestFounderThatIsLateReportsNoPeerOfItsClusterAsRefused(t *testing.T) {
	var events []api.Event
	c := New(Options{
		Node: "a", Name: "prod", Log: slog.New(slog.DiscardHandler), Host: rafthost.NewHost(&rafthost.Stepper{}, 0),
		Events: func(e api.Event) { events = append(events, e) },
	})
	for _, cluster := range []string{"prod", "test"} {
		remote := wire.Hello{Kind: wire.ConnRaft, Cluster: cluster, ClusterID: api.ClusterID{1}, Incarnation: inc("b", 7)}
		c.Gate.Refused(remote, api.AsError(c.Gate.Admit(remote)))
	}
	if len(events) != 1 || !strings.Contains(events[0].Why, `of cluster "test"`) {
		t.Errorf("%+v", events)
	}
}
