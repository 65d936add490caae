package cluster

import (
	"testing"

	"tidal/node/api"
	"tidal/node/internal/format/wire"
)

// A replica lost with an old disk is not shown as live when its node returns.
func TestReplicaOfReplacedDiskIsNotShownAsLive(t *testing.T) {
	w := newMetaFixture(t)
	w.do(wire.MetaCommand{Kind: wire.MetaCreateTable, Name: "t", Nodes: []string{"a", "b", "c"}})
	w.do(wire.MetaCommand{Kind: wire.MetaReplaceDisk, Node: "b"})
	w.do(wire.MetaCommand{Kind: wire.MetaAdmitNode, Joiner: wire.Founder{Node: "b", Disk: api.DiskID{9}, Address: "http://b"}})
	w.lease("b", 1)
	c := idleCluster(w.state.View())
	c.o.Tables = stuck{}
	live := map[bool]bool{} // by leaving
	for _, r := range c.describe(w.state.View().Tables[0], nil).Replicas {
		if r.Node == "b" {
			live[r.Leaving] = r.Live
		}
	}
	if len(live) != 2 || live[true] || !live[false] {
		t.Errorf("live, by whether it leaves: %v", live)
	}
}
