package owner_test

import (
	"context"
	"fmt"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	pb "go.etcd.io/raft/v3/raftpb"

	"tidal/node/api"
	"tidal/node/internal/format/history"
	"tidal/node/internal/format/raftwire"
	"tidal/node/internal/placement/owner"
	"tidal/node/internal/sys/quota"
)

// compareAll returns a write that compares every row with the prefix.
func compareAll(prefix string) []byte {
	return history.AppendTxn(nil, &history.Txn{
		If:   []history.Compare{{Span: history.Prefix(prefix), Field: history.FieldModified, Relation: history.Greater}},
		Then: []history.Op{putOp("summary", "v", 0)},
	})
}

// fill writes batches of 9,000 rows.
func (n *node) fill(prefix string, batches int) {
	for batch := range batches {
		req := n.newRequest(api.OpBatch, nil)
		for i := range 9000 {
			req.Changes = append(req.Changes, api.Change{Key: fmt.Sprint(prefix, batch, "/", i)})
		}
		_, err := n.tables.Execute(n.cluster.Context(), table, req)
		n.cluster.check(err)
	}
}

// burst sends 100 writes while nothing can be committed, and returns how many reach the log and how many succeed.
func (c *testCluster) burst(a *node, txn []byte) (appended uint64, succeeded int64) {
	before, err := a.host.Progress(c.Context(), uint64(table))
	c.check(err)
	c.cut(func(_, _ string, m raftwire.RaftMessage) bool { return m.GetType() == pb.MsgApp })
	var callers sync.WaitGroup
	var ok atomic.Int64
	for range 100 {
		callers.Go(func() {
			if _, failed := a.call(a.newRequest(api.OpTxn, txn)); failed == nil {
				ok.Add(1)
			}
		})
	}
	<-time.After(10 * time.Millisecond) // proposals wait a little for the entries before them
	after, err := a.host.Progress(c.Context(), uint64(table))
	c.check(err)
	c.cut(nil)
	callers.Wait()
	return after.Last - before.Last, ok.Load()
}

func TestWideWritesEnterTheLogFewAtATimeUnlessTheyProveCheap(t *testing.T) {
	withHistory(t, owner.Options{}, 0, func(c *testCluster, a *node) {
		a.fill("many/", 2)
		expect := func(what string, txn []byte, want uint64) {
			t.Helper()
			if appended, succeeded := c.burst(a, txn); appended != want || succeeded != 100 {
				t.Errorf("%s: %d were in the log at once, want %d; %d succeeded", what, appended, want, succeeded)
			}
		}
		expect("puts", txnOf(putOp("k", "v", 0)), 100)
		expect("the first wide writes", compareAll("few/"), 2)
		expect("wide writes after cheap ones", compareAll("few/"), 64)
		a.must(api.OpTxn, compareAll("many/"))
		expect("wide writes after a costly one", compareAll("few/"), 2)
		<-time.After(2 * time.Second)
		expect("wide writes after a pause", compareAll("few/"), 2)
	})
}

func TestCallersThatGiveUpDoNotWidenTheWindow(t *testing.T) {
	withHistory(t, owner.Options{}, 0, func(c *testCluster, a *node) {
		a.must(api.OpTxn, txnOf(putOp("k", "v", 0)))
		c.cut(func(_, _ string, m raftwire.RaftMessage) bool { return m.GetType() == pb.MsgApp })
		unknown := 0
		for range 20 {
			ctx, cancel := context.WithTimeout(c.Context(), time.Millisecond)
			_, err := a.tables.Execute(ctx, table, a.newRequest(api.OpTxn, compareAll("k")))
			cancel()
			if api.CodeOf(err) == api.CodeOutcomeUnknown {
				unknown++
			}
		}
		if unknown != 2 {
			t.Errorf("%d writes may be in the log", unknown)
		}
	})
}

func TestTableWhoseEntriesWaitLongRefusesWrites(t *testing.T) {
	withHistory(t, owner.Options{}, 0, func(c *testCluster, a *node) {
		a.fill("many/", 1)
		c.slow.Store(true)
		var costly sync.WaitGroup
		costly.Go(func() { a.must(api.OpTxn, compareAll("many/")) }) // 5.6 s
		<-time.After(1100 * time.Millisecond)
		_, err := a.call(a.newRequest(api.OpTxn, txnOf(putOp("k", "v", 0))))
		c.code("a put", err, api.CodeTooMany)
		costly.Wait()
		c.slow.Store(false)
		if r := a.must(api.OpQuery, txnOf(history.Op{Range: &history.Range{Span: history.Key("k")}})); r.Result.Results[0].Count != 0 {
			t.Error("the refused put was applied")
		}
	})
}

// The router repeats a write that is told no-owner, and at its deadline reports an unknown outcome.
func TestWideWritesBehindABacklogAreRefusedAsTooManyInTime(t *testing.T) {
	behind := owner.Options{Backlog: func(api.TableID) (some, needed bool) { return true, true }}
	for _, limit := range []time.Duration{api.Patience, 2 * time.Second} {
		withHistory(t, behind, 0, func(c *testCluster, a *node) {
			var callers sync.WaitGroup
			for range 20 {
				req := a.newRequest(api.OpBatch, nil)
				for i := range 200 {
					req.Changes = append(req.Changes, api.Change{Key: fmt.Sprint(i), Value: make([]byte, 1000)})
				}
				callers.Go(func() {
					ctx, cancel := context.WithTimeout(c.Context(), limit)
					defer cancel()
					begun := time.Now()
					_, err := a.tables.Execute(ctx, table, req)
					if took := time.Since(begun); api.CodeOf(err) != api.CodeTooMany || took > limit*3/4 {
						c.Errorf("after %v of %v: %v", took, limit, err)
					}
				})
				<-time.After(time.Millisecond)
			}
			callers.Wait()
		})
	}
}

func TestWideWriteBehindUncommittedWritesIsToldThatTheQuorumIsMissing(t *testing.T) {
	withHistory(t, owner.Options{}, 0, func(c *testCluster, a *node) {
		a.must(api.OpTxn, compareAll("k"))
		c.cut(func(_, _ string, m raftwire.RaftMessage) bool { return m.GetType() == pb.MsgApp })
		var callers sync.WaitGroup
		defer callers.Wait()
		for range 2 { // they fill the window
			callers.Go(func() { _ = a.try(api.OpTxn, compareAll("k")) })
			<-time.After(time.Millisecond)
		}
		c.code("a write behind them", a.try(api.OpTxn, compareAll("k")), api.CodeNoOwner)
	})
}

func TestAdminOvertakesWaitingWideWrites(t *testing.T) {
	var meter quota.Meter
	withHistory(t, owner.Options{Meter: &meter}, 0, func(c *testCluster, a *node) {
		first := a.must(api.OpTxn, txnOf(putOp("k", "v", 0)))
		a.fill("many/", 2)
		c.cut(func(_, _ string, m raftwire.RaftMessage) bool { return m.GetType() == pb.MsgApp })
		var callers sync.WaitGroup
		defer callers.Wait()
		for range 20 {
			callers.Go(func() { a.must(api.OpTxn, compareAll("many/")) })
		}
		<-time.After(10 * time.Millisecond)
		time.AfterFunc(time.Millisecond, func() { c.cut(nil) })
		req := a.newRequest(api.OpTxn, compareAll("many/"))
		req.Principal.Role = api.RoleAdmin
		got, err := a.call(req)
		c.check(err)
		if delayed, _ := meter.Counts(quota.Apply); got.Revision > first.Revision+10 || delayed < 10 {
			t.Errorf("the admin's write came %d revisions later, and %d delays are counted", got.Revision-first.Revision, delayed)
		}
	})
}
