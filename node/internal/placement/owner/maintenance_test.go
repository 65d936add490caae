package owner_test

import (
	"context"
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"tidal/node/api"
	"tidal/node/internal/format/wire"
	"tidal/node/internal/placement/owner"
	tables "tidal/node/internal/state/table"
)

// idCost is the memory that a table charges for an answer.
const idCost = 96

// startMaintenance runs Maintain on all nodes.
func (c *testCluster) startMaintenance() {
	for _, n := range c.nodes {
		ctx, cancel := context.WithCancel(c.Context())
		done := make(chan error, 1)
		go func() { done <- n.tables.Maintain(ctx) }()
		c.Cleanup(func() {
			cancel()
			c.check(<-done)
		})
	}
}

// dedupBytes returns the total size of all nodes' dedup caches.
func (c *testCluster) dedupBytes() (bytes int64) {
	for _, n := range c.nodes {
		bytes += n.tables.Remembered(false) + n.tables.Remembered(true)
	}
	return bytes
}

func (n *node) applied() uint64 {
	l, _ := n.tables.Local(table)
	return l.Applied
}

// An idle table empties its dedup cache with exactly one entry, after the last
// answer has expired. A later retry is not applied.
func TestIdleTableEmptiesDedupCacheWithOneEntry(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 0)
		c.startMaintenance()
		a := c.open("a")
		var last *api.Response
		for i := range 100 {
			r := request(api.OpPut, "k", fmt.Sprint(i))
			if last != nil {
				r.Born = last.Version
				r.Born.Table = table
			}
			resp, err := a.tables.Execute(t.Context(), table, r)
			c.check(err)
			last = resp
		}
		c.await("all nodes have all records", func() bool { return c.dedupBytes() == 3*100*idCost })
		wrote, began := a.applied(), time.Now()
		wait := time.NewTicker(time.Second)
		defer wait.Stop()
		for c.dedupBytes() > 0 && time.Since(began) < time.Hour {
			<-wait.C
		}
		if took := time.Since(began); took < tables.GeneratedTTL || took > tables.GeneratedTTL+10*time.Second {
			t.Errorf("all is forgotten after %s, want it a little after %s", took, tables.GeneratedTTL)
		}
		if n := a.applied() - wrote; n != 1 {
			t.Errorf("that took %d entries, want 1", n)
		}
		for end := time.Since(began) + 2*tables.GeneratedTTL; time.Since(began) < end; {
			<-wait.C
		}
		if n := a.applied() - wrote; n != 1 {
			t.Errorf("a minute later there were %d entries, want 1", n)
		}
		r := request(api.OpPut, "k", "0")
		_, err := a.tables.Execute(t.Context(), table, r)
		c.code("sent again", err, api.CodeBehind)
	})
}

// Occasional writes do not keep the expired answers of an earlier burst cached.
func TestOccasionalWritesDoNotKeepExpiredAnswers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 0)
		c.startMaintenance()
		a := c.open("a")
		writes := 0
		write := func() {
			r := request(api.OpPut, "k", fmt.Sprint(writes))
			r.Born = api.Position{Table: table, Index: 1 << 40}
			_, err := a.tables.Execute(t.Context(), table, r)
			c.check(err)
			writes++
		}
		for range 150 {
			write()
		}
		for range 2 { // the second write comes after the burst has expired
			<-time.After(tables.GeneratedTTL/2 + time.Second)
			write()
		}
		<-time.After(10 * time.Second)
		for id, n := range c.nodes {
			if left := n.tables.Remembered(false); left != 2*idCost {
				t.Errorf("node %s remembers %d answers, want 2", id, left/idCost)
			}
		}
		wrote := a.applied()
		<-time.After(10 * time.Second)
		if n := a.applied() - wrote; n != 0 {
			t.Errorf("with an empty dedup cache there are %d entries", n)
		}
	})
}

// The node's limit covers all dedup caches together. It also refuses tables
// below their own limit, and dropping a table frees its share.
func TestNodeLimitCoversAllDedupCaches(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newClusterWith(t, owner.Options{NodeGeneratedBytes: 8 * idCost})
		c.startMaintenance()
		a := c.open("a")
		const other = api.TableID(3)
		for _, n := range c.nodes {
			second := info(other)
			second.Name, second.First = "other", []uint64{21, 22, 23}
			second.Replicas = []wire.Replica{{Node: "a", ID: 21, Voter: true}, {Node: "b", ID: 22, Voter: true}, {Node: "c", ID: 23, Voter: true}}
			c.check(n.tables.Open(t.Context(), second))
		}
		a.host.Campaign(uint64(other))
		c.await("a owns the other table", func() bool { l, _ := a.tables.Local(other); return l.State.Owns })
		for i := range 7 {
			_, err := a.tables.Execute(t.Context(), table, request(api.OpPut, "k", fmt.Sprint(i)))
			c.check(err)
		}
		if !a.tables.DedupFull(false) || a.tables.DedupFull(true) {
			t.Fatalf("with 7 of 8 records, full is %t and %t", a.tables.DedupFull(false), a.tables.DedupFull(true))
		}
		_, err := a.tables.Execute(t.Context(), other, request(api.OpPut, "k", "x"))
		if e := c.code("a write to another table", err, api.CodeTooMany); e.RetryAfter <= 0 || e.Message[:6] != "node a" {
			t.Errorf("the refusal is %q, with RetryAfter %s", e.Message, e.RetryAfter)
		}
		keyed := request(api.OpPut, "k", "keyed")
		keyed.Keyed = true
		_, err = a.tables.Execute(t.Context(), other, keyed)
		c.check(err)
		_, err = a.tables.Execute(t.Context(), table, request(api.OpPut, "k", "6"))
		c.check(err) // it was answered
		began := time.Now()
		wait := time.NewTicker(time.Second)
		defer wait.Stop()
		for a.tables.DedupFull(false) && time.Since(began) < time.Hour {
			<-wait.C
		}
		if took := time.Since(began); took < 20*time.Second || took > tables.GeneratedTTL+10*time.Second {
			t.Errorf("the dedup cache has space after %s", took)
		}
		r := request(api.OpPut, "k", "x")
		r.Born = api.Position{Table: other, Index: 1 << 40}
		_, err = a.tables.Execute(t.Context(), other, r)
		c.check(err)
		if a.tables.Remembered(false) == 0 || a.tables.Remembered(true) == 0 {
			t.Error("the dedup caches are empty")
		}
		c.check(a.tables.Drop(t.Context(), other))
		if n := a.tables.Remembered(false) + a.tables.Remembered(true); n != 0 {
			t.Errorf("the dedup caches hold %d bytes of a dropped table", n)
		}
	})
}

// An owner refuses writes while a follower's node has a full dedup cache.
func TestFullDedupCacheOfFollowerRefusesWrites(t *testing.T) {
	spent := ""
	c := newClusterWith(t, owner.Options{DedupFull: func(id api.TableID, keyed bool) string {
		if id != table || keyed {
			return ""
		}
		return spent
	}})
	a := c.open("a")
	_, err := a.tables.Execute(t.Context(), table, request(api.OpPut, "k", "0"))
	c.check(err)
	spent = "b"
	_, err = a.tables.Execute(t.Context(), table, request(api.OpPut, "k", "1"))
	if e := c.code("a write that b has no room for", err, api.CodeTooMany); e.Message[:6] != "node b" {
		t.Errorf("the message is %q", e.Message)
	}
	_, err = a.tables.Execute(t.Context(), table, request(api.OpPut, "k", "0"))
	c.check(err)
}
