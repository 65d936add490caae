package balance_test

import (
	"slices"
	"strings"
	"testing"

	"tidal/node/internal/placement/balance"
)

// held returns the bytes of a node's complete replicas.
func (c *cluster) held(node string) (bytes int64) {
	for _, t := range c.View.Tables {
		if r, holds := t.Replica(node); holds && r.Voter {
			bytes += c.Bytes[t.ID]
		}
	}
	return bytes
}

// runOn is run on disks that hold so many bytes above their reserves. It returns the number of copies.
func (c *cluster) runOn(capacity map[string]int64) int {
	c.t.Helper()
	for c.copies = 0; c.copies < 1000; {
		for node, bytes := range capacity {
			room := bytes - c.held(node)
			c.Nodes[node] = balance.Node{Room: max(room, 0), Full: room <= 0}
		}
		if decided := c.decide(); !c.finish(func() bool { return true }) && !decided {
			return c.copies
		}
	}
	c.t.Fatal("replicas move without end")
	return 0
}

func TestSmallDiskIsNotFilled(t *testing.T) {
	for capacity, want := range map[int64]int64{20 * gigabyte: 14 * gigabyte, 100 << 20: 0} {
		c := grown(t, 40, min(gigabyte, capacity/2), "d")
		c.runOn(map[string]int64{"d": capacity})
		if c.held("d") != want {
			t.Errorf("a disk of %d MiB holds %d MiB, want %d", capacity>>20, c.held("d")>>20, want>>20)
		}
	}
}

func TestReplicasLeaveAFullDisk(t *testing.T) {
	c := grown(t, 20, gigabyte, "d")
	c.Unsettled = 1 << 40 // a repair does not wait
	disks := map[string]int64{"c": 20 * gigabyte}
	if copies := c.runOn(disks); copies == 0 || copies > 6 || c.Nodes["c"].Full {
		t.Errorf("%d replicas have moved, and c is %+v", copies, c.Nodes["c"])
	}
}

func TestTableLeavesAllItsFullDisks(t *testing.T) {
	c := grown(t, 1, gigabyte, "d", "e", "f")
	c.Unsettled = 1 << 40
	if copies := c.runOn(map[string]int64{"a": gigabyte, "b": gigabyte, "c": gigabyte}); copies != 3 || c.held("a")+c.held("b")+c.held("c") > 0 {
		t.Errorf("after %d copies: %+v", copies, balance.Report(&c.Input).Nodes)
	}
}

func TestFullDiskWithoutATargetIsReported(t *testing.T) {
	c := grown(t, 3, gigabyte, "d")
	if copies := c.runOn(map[string]int64{"c": 3 * gigabyte, "d": gigabyte}); copies > 0 {
		t.Errorf("%d replicas have moved", copies)
	}
	if got := balance.Report(&c.Input).Blocked; len(got) != 1 || !strings.Contains(got[0], "node c is full") {
		t.Errorf("blocked: %q", got)
	}
}

// TestGrowingTablesNeverReturn: a replica that has left a disk for lack of space stays away.
func TestGrowingTablesNeverReturn(t *testing.T) {
	c := grown(t, 40, gigabyte, "d")
	disks := map[string]int64{"d": 20 * gigabyte}
	c.runOn(disks)
	for range 100 {
		before := balance.Report(&c.Input).Nodes[3].Replicas
		for id := range c.Bytes {
			c.Bytes[id] += gigabyte / 100
		}
		copies := c.runOn(disks)
		if now := balance.Report(&c.Input).Nodes[3].Replicas; now > before || copies > 2 || c.Nodes["d"].Room < 2*gigabyte {
			t.Fatalf("%d copies took d from %d to %d replicas, and it is %+v", copies, before, now, c.Nodes["d"])
		}
	}
}

func TestIncomingReplicaWithoutRoomGoesElsewhere(t *testing.T) {
	c := grown(t, 1, gigabyte, "d", "e")
	if err := c.remove("a"); err != nil {
		t.Fatal(err)
	}
	c.decide()
	_, to := c.View.Tables[0].Route()
	c.Nodes[to[0]] = balance.Node{} // it has refused the snapshot
	c.decide()
	if _, now := c.View.Tables[0].Route(); len(now) != 1 || now[0] == to[0] {
		t.Errorf("the table went to %v, and goes to %v", to, now)
	}
}

func TestFewerReplicasDropTheOneWithoutRoom(t *testing.T) {
	for _, node := range []string{"a", "b", "c"} {
		c := grown(t, 1, gigabyte)
		c.Nodes[node] = balance.Node{}
		if p, err := balance.Resize(&c.Input, c.View.Tables[0].ID, 2); err != nil || slices.Contains(p.Nodes, node) {
			t.Errorf("%s has no room, and %v stay: %v", node, p.Nodes, err)
		}
	}
}

func TestFullDiskCountsBeforeItsSpaceIsMeasured(t *testing.T) {
	c := grown(t, 1, gigabyte, "d")
	c.Unsettled = 1 << 40
	c.Nodes["c"] = balance.Node{Full: true, Room: 100 * gigabyte}
	c.decide()
	if !c.View.Tables[0].Moving() {
		t.Error("the replica stays")
	}
}
