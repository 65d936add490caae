package owner_test

import (
	"fmt"
	"math"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"tidal/node/api"
	"tidal/node/internal/format/history"
	"tidal/node/internal/format/wire"
	"tidal/node/internal/placement/owner"
	"tidal/node/internal/state/mvcc"
)

// tightFollower returns options at feature level 4 in which only the disk of node c has a limit.
func tightFollower(headroom *atomic.Int64) owner.Options {
	return owner.Options{Space: owner.SpaceOptions{
		Level: func() uint64 { return wire.Level4 },
		Headroom: func(node string) int64 {
			if node == "c" {
				return headroom.Load()
			}
			return math.MaxInt64
		},
	}}
}

func deleteOf(span history.Span) []byte {
	return txnOf(history.Op{Delete: &history.Delete{Span: span}})
}

func TestDeletesOfRowsFromBeforeTheSwitchGoByTheTightestDisk(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var headroom atomic.Int64
		c := newClusterWith(t, tightFollower(&headroom))
		a := c.open("a")
		for i := range 6 {
			_, err := a.tables.Execute(t.Context(), table, request(api.OpPut, fmt.Sprint("k", i), strings.Repeat("v", 200<<10)))
			c.check(err)
		}
		c.setHistory(0)
		c.startMaintenance()
		a.must(api.OpTxn, txnOf(putOp("small", "v", 0)))
		a.must(api.OpTxn, deleteOf(history.Key("small")))
		_, err := a.call(a.newRequest(api.OpTxn, deleteOf(history.Key("k0"))))
		c.code("a delete without headroom", err, api.CodeDiskFull)

		headroom.Store(300 << 10)
		_, err = a.call(a.newRequest(api.OpTxn, deleteOf(history.Prefix("k"))))
		c.code("a range", err, api.CodeTooLarge)
		batch := a.newRequest(api.OpBatch, nil)
		batch.Changes = []api.Change{{Key: "k0", Delete: true}, {Key: "k1", Value: []byte("short")}}
		_, err = a.tables.Execute(t.Context(), table, batch)
		c.code("a batch", err, api.CodeTooLarge)

		var callers sync.WaitGroup
		var deleted atomic.Int64
		for i := range 6 {
			callers.Go(func() {
				if _, refused := a.call(a.newRequest(api.OpTxn, deleteOf(history.Key(fmt.Sprint("k", i))))); refused != nil {
					c.code("a delete that waited", refused, api.CodeTooMany)
				} else {
					deleted.Add(1)
				}
			})
		}
		callers.Wait()
		if n := deleted.Load(); n < 2 || n > 4 {
			t.Errorf("%d deletes passed in 2 s, where one fits at a time", n)
		}

		headroom.Store(math.MaxInt64)
		a.must(api.OpCompact, history.AppendCompact(nil, a.must(api.OpTxn, deleteOf(history.Prefix("k"))).Revision))
		c.code("the release", a.tryAsAdmin(api.OpCompact, history.AppendCompact(nil, history.ReleaseKept)), api.CodeCompacted)
		headroom.Store(0)
		<-time.After(mvcc.TrimDelay)
		c.await("the trimming", func() bool { return c.nodes["c"].keysIn(mvcc.SubPast) == 0 })
	})
}

func TestLeaseEndsOnlyWhenItsRowsFitAndDelaysNoOther(t *testing.T) {
	var headroom atomic.Int64
	headroom.Store(256 << 10)
	withHistory(t, tightFollower(&headroom), 0, func(c *testCluster, a *node) {
		a.must(api.OpGrant, leaseOf(7, 2))
		a.must(api.OpGrant, leaseOf(8, 3))
		var puts []history.Op
		for i := range 100 {
			puts = append(puts, putOp(fmt.Sprintf("%01000d", i), "", 7))
		}
		a.must(api.OpTxn, txnOf(append(puts, putOp("lock", "", 8))...))
		_, err := a.call(a.newRequest(api.OpRevoke, leaseOf(7, 0)))
		c.code("a revocation", err, api.CodeTooLarge)
		c.await("the small lease expires", func() bool { return !a.hasLease(8) })
		if !a.hasLease(7) {
			c.Error("the large lease has expired without room")
		}
		headroom.Store(1 << 20)
		c.await("the large lease expires", func() bool { return !a.hasLease(7) })
	})
}

// Renewals may have waited for the same cause as the entry.
func TestNoLeaseExpiresForAWhileAfterAnEntryOfTheUpkeepHasFailed(t *testing.T) {
	var headroom atomic.Int64
	headroom.Store(256 << 10)
	withHistory(t, tightFollower(&headroom), 0, func(c *testCluster, a *node) {
		const ttl = 5
		a.must(api.OpGrant, leaseOf(7, ttl))
		var puts []history.Op
		for i := range 100 {
			puts = append(puts, putOp(fmt.Sprintf("%01000d", i), "", 7))
		}
		a.must(api.OpTxn, txnOf(puts...))
		<-time.After(ttl*time.Second + 2*mvcc.UpkeepEvery) // its expiry has found no room
		headroom.Store(math.MaxInt64)
		<-time.After(mvcc.ExpiryPause / 2)
		if !a.hasLease(7) {
			c.Error("the lease has expired without a pause")
		}
		c.await("the lease expires", func() bool { return !a.hasLease(7) })
	})
}

func TestFullDiskNamesTheLargestTablesThatTheClientMaySee(t *testing.T) {
	var full atomic.Bool
	o := owner.Options{MayWrite: func(api.TableID) error {
		if full.Load() {
			return &api.Error{Code: api.CodeDiskFull}
		}
		return nil
	}}
	o.Space.Visible = func(p api.Principal) func(string) bool {
		return func(string) bool { return p.Name != "confined" }
	}
	withHistory(t, o, 0, func(c *testCluster, a *node) {
		for range 16 { // all but one are history, and none is in a file
			a.must(api.OpTxn, txnOf(putOp("k", strings.Repeat("v", 64<<10), 0)))
		}
		full.Store(true)
		name := info(table).Name
		for client, named := range map[string]bool{"admin": true, "confined": false} {
			req := a.newRequest(api.OpTxn, txnOf(putOp("k", "v", 0)))
			req.Principal.Name = client
			_, err := a.call(req)
			if strings.Contains(err.Error(), name+" (1.0 MiB)") != named || strings.Contains(err.Error(), "tables compact "+name) != named {
				c.Errorf("%s gets %v", client, err)
			}
		}
	})
}
