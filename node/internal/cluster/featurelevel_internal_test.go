package cluster

import (
	"errors"
	"strings"
	"testing"

	"tidal/node/api"
	"tidal/node/internal/format/wire"
	"tidal/node/internal/raft/rafthost"
)

// A remote without the cluster's feature level is refused. A too new remote is
// refused only by a node with current metadata, since the level may have risen.
func TestPeerWithoutClusterFeatureLevelIsRefused(t *testing.T) {
	for _, test := range []struct {
		name          string
		min, max      uint64
		joins, behind bool
		want          string // "": admitted
	}{
		{name: "our release", min: 1, max: 1},
		{name: "the release after ours", min: 1, max: 2},
		{name: "two after ours", min: 2, max: 3, want: "node b runs release v1, which supports levels 2 to 3, and the cluster is at level 1 (forbidden): every release supports all earlier levels"},
		{name: "two after ours, seen by one that is behind", min: 2, max: 3, behind: true},
		{name: "too old", want: "older releases cannot read what a cluster writes"},
		{name: "too old, seen by one that is behind", behind: true, want: "older releases cannot read"},
		{name: "too old, with an empty disk", joins: true, want: "which supports level 0, and the cluster is at level 1"},
	} {
		c := idleCluster(newMetaFixture(t).state.View())
		if !test.behind {
			c.Metadata.mu.meta.Lead()
		}
		h := wire.Hello{
			Kind: wire.ConnCall, Cluster: "prod", ClusterID: api.ClusterID{1}, Disk: api.DiskID{2}, Incarnation: inc("b", 7),
			Version: "v1", Min: test.min, Max: test.max,
		}
		if test.joins {
			h.ClusterID = api.ClusterID{}
		}
		if err := c.Gate.Admit(h); (err == nil) != (test.want == "") || (err != nil && !strings.Contains(err.Error(), test.want)) {
			t.Errorf("%s: %v, want %q", test.name, err, test.want)
		}
	}
}

// A member stops if the feature level exceeds what it supports, before it can
// misread an entry. This backs up the rule that refuses such a rise.
func TestMemberStopsAtUnsupportedFeatureLevel(t *testing.T) {
	w := newMetaFixture(t)
	for _, n := range []string{"a", "b", "c"} {
		m, _ := w.state.View().Member(n)
		w.do(wire.MetaCommand{Kind: wire.MetaGrantLease, Lease: wire.Lease{Disk: m.Disk, Incarnation: inc(n, 1), Address: m.Address, Levels: api.Levels{Min: 1, Max: 2}}})
	}
	c := idleCluster(w.state.View())
	c.o.Levels = api.Levels{Min: 1, Max: 1}
	m := &machine{md: c.Metadata, state: w.state}
	_, _, err := m.Apply(nil, rafthost.Entry{Index: 9, Data: wire.AppendMetaCommand(nil, &wire.MetaCommand{Kind: wire.MetaRaiseLevel, ID: newID(), Level: 2})})
	if !errors.Is(err, wire.ErrNewer) || !strings.Contains(err.Error(), "meta entry 9") || !strings.Contains(err.Error(), "which supports level 1, and the cluster is at level 2") {
		t.Errorf("the node kept running: %v", err)
	}
	if err = c.Metadata.checkFeatureLevel(w.state.View()); !errors.Is(err, wire.ErrNewer) {
		t.Errorf("it would start on that: %v", err)
	}
}
