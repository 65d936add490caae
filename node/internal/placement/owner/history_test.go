package owner_test

import (
	"bytes"
	"context"
	"crypto/rand"
	"fmt"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"tidal/node/api"
	"tidal/node/internal/disk/store"
	"tidal/node/internal/format/history"
	"tidal/node/internal/format/raftwire"
	"tidal/node/internal/format/wire"
	"tidal/node/internal/placement/owner"
	"tidal/node/internal/state/mvcc"
	tables "tidal/node/internal/state/table"
)

// withHistory runs f in virtual time on a cluster whose node a owns a history table.
func withHistory(t *testing.T, o owner.Options, retention time.Duration, f func(c *testCluster, a *node)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		c := newClusterWith(t, o)
		a := c.open("a")
		c.setHistory(retention)
		c.startMaintenance()
		f(c, a)
	})
}

func (c *testCluster) setHistory(retention time.Duration) {
	for _, n := range c.nodes {
		setting := info(table)
		setting.History = wire.History{On: true, Retention: retention}
		c.check(n.tables.Update(setting))
	}
}

// newRequest returns a request with an id of its own.
func (n *node) newRequest(op api.Op, value []byte) *api.Request {
	l, _ := n.tables.Local(table)
	req := &api.Request{Op: op, Value: value, Born: api.Position{Table: table, Index: l.Commit}}
	rand.Read(req.ID[:])
	return req
}

func (n *node) call(req *api.Request) (*history.Answer, error) {
	ctx, cancel := context.WithTimeout(n.cluster.Context(), api.Patience)
	defer cancel()
	resp, err := n.tables.Execute(ctx, table, req)
	if err != nil {
		return nil, err
	}
	return history.AnswerIn(resp)
}

func (n *node) must(op api.Op, value []byte) *history.Answer {
	n.cluster.Helper()
	a, err := n.call(n.newRequest(op, value))
	n.cluster.check(err)
	return a
}

func txnOf(ops ...history.Op) []byte { return history.AppendTxn(nil, &history.Txn{Then: ops}) }

func putOp(key, value string, lease history.LeaseID) history.Op {
	return history.Op{Put: &history.Put{Key: key, Value: []byte(value), Lease: lease}}
}

func allAt(revision int64) history.Op {
	return history.Op{Range: &history.Range{Span: history.Span{From: "\x00"}, Revision: revision}}
}

func leaseOf(id history.LeaseID, ttl int64) []byte {
	return history.AppendLeaseRequest(nil, history.LeaseRequest{ID: id, TTL: ttl})
}

func (n *node) hasLease(id history.LeaseID) bool {
	return len(n.must(api.OpLeases, leaseOf(id, 0)).Leases) == 1
}

// rowsAt returns the rows at a revision as KEY=VALUE@MODIFIED.
func (n *node) rowsAt(revision int64) string {
	var rows []string
	for _, row := range n.must(api.OpQuery, txnOf(allAt(revision))).Result.Results[0].Rows {
		rows = append(rows, fmt.Sprintf("%s=%s@%d", row.Key, row.Value, row.Modified))
	}
	return strings.Join(rows, " ")
}

func (n *node) keysIn(sub byte) (count int) {
	n.cluster.check(n.db.Scan(store.GroupKey(uint64(table), sub), store.GroupEnd(uint64(table), sub), func(_, _ []byte) error {
		count++
		return nil
	}))
	return count
}

func TestFirstRequestSwitchesANewTableAtRevisionOne(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 0)
		a := c.open("a")
		_, err := a.call(a.newRequest(api.OpQuery, txnOf()))
		c.code("before the setting", err, api.CodeNoHistory)
		c.setHistory(0)
		put, err := a.tables.Execute(t.Context(), table, request(api.OpPut, "k", "v"))
		c.check(err)
		l, _ := a.tables.Local(table)
		if put.Version.Index != 2 || put.Committed() != (api.Position{Table: table, Index: l.Applied}) || l.Applied == 2 {
			t.Errorf("the first put: %+v, with %d entries applied", put, l.Applied)
		}
		if got := a.must(api.OpQuery, txnOf()); got.Header != (history.Header{Table: table, Term: l.State.Term, Revision: 2}) {
			t.Errorf("header %+v", got.Header)
		}
	})
}

func TestUpkeepSwitchesATableWithoutRequests(t *testing.T) {
	withHistory(t, owner.Options{}, 0, func(c *testCluster, a *node) {
		c.await("the switch", func() (switched bool) {
			a.tables.Positions(func(p owner.Position) { switched = p.Activity != nil })
			return switched
		})
	})
}

func TestSwitchKeepsRowsAndVersionsOfAnExistingTable(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 0)
		a := c.open("a")
		large := strings.Repeat("x", 1000)
		old, err := a.tables.Execute(t.Context(), table, request(api.OpPut, "k", large))
		c.check(err)
		c.setHistory(0)
		switched := a.must(api.OpQuery, txnOf()).Revision
		update := request(api.OpPut, "k", "new")
		update.IfMatch = []api.Version{old.Version}
		updated, err := a.tables.Execute(t.Context(), table, update)
		c.check(err)
		if switched <= int64(old.Version.Index) || int64(updated.Version.Index) != switched+1 {
			t.Errorf("version %s, then revision %d, then version %s", old.Version, switched, updated.Version)
		}
		if got, want := a.rowsAt(switched), fmt.Sprintf("k=%s@%d", large, old.Version.Index); got != want {
			t.Errorf("at the switch: %.30s", got)
		}
		_, err = a.call(a.newRequest(api.OpQuery, txnOf(allAt(switched-1))))
		c.code("before the switch", err, api.CodeCompacted)
	})
}

func TestRowRequestsOfAHistoryTableReturnLargeValues(t *testing.T) {
	withHistory(t, owner.Options{}, 0, func(c *testCluster, a *node) {
		large := strings.Repeat("x", 5000)
		a.must(api.OpTxn, txnOf(putOp("a", large, 0), putOp("b", "small", 0)))
		get, err := a.tables.Execute(c.Context(), table, request(api.OpGet, "a", ""))
		c.check(err)
		scan, err := a.tables.Execute(c.Context(), table, &api.Request{Op: api.OpScan, Range: api.Range{Limit: 10}})
		c.check(err)
		if string(get.Value) != large || get.Version.Index != 2 || get.Applied.Index <= 2 {
			c.Errorf("get: %d bytes, version %s, applied %s", len(get.Value), get.Version, get.Applied)
		}
		if len(scan.Rows) != 2 || string(scan.Rows[0].Value) != large || string(scan.Rows[1].Value) != "small" {
			c.Errorf("scan: %d rows", len(scan.Rows))
		}
		var usage api.TableUsage
		a.tables.Positions(func(p owner.Position) { usage = *p.Usage })
		if usage.Rows != 2 || usage.Bytes < 5000 || usage.Bytes > 5100 {
			c.Errorf("usage %+v", usage)
		}
	})
}

func TestOwnerCountsLocksAndTheirWaiters(t *testing.T) {
	withHistory(t, owner.Options{}, 0, func(c *testCluster, a *node) {
		check := func(want api.TableActivity) {
			<-time.After(time.Second) // the least time between two steps
			a.tables.Positions(func(p owner.Position) {
				want.Compacted = p.Activity.Compacted
				if *p.Activity != want {
					c.Errorf("%+v, want %+v", *p.Activity, want)
				}
			})
		}
		for _, id := range []history.LeaseID{10, 11} {
			a.must(api.OpGrant, leaseOf(id, 60))
		}
		a.must(api.OpTxn, txnOf(putOp("x/a", "", 10), putOp("x/b", "", 11), putOp("y/a", "", 10), putOp("z/a", "", 11), putOp("z/b", "", 0)))
		check(api.TableActivity{Revision: 2, Leases: 2, Locks: 2, Waiters: 1})
		a.must(api.OpRevoke, leaseOf(10, 0))
		check(api.TableActivity{Revision: 3, Leases: 1, Locks: 1})
	})
}

func TestRepeatedTransactionGetsTheSameAnswerFromTheNextOwner(t *testing.T) {
	withHistory(t, owner.Options{}, 0, func(c *testCluster, a *node) {
		a.must(api.OpTxn, txnOf(putOp("a", "1", 0), putOp("b", "1", 0)))
		req := a.newRequest(api.OpTxn, txnOf(history.Op{Delete: &history.Delete{Span: history.Key("a"), Previous: true}}, allAt(0), putOp("b", "2", 0)))
		req.Keyed = true
		first, err := a.call(req)
		c.check(err)
		a.must(api.OpCompact, history.AppendCompact(nil, a.must(api.OpTxn, txnOf(putOp("a", "3", 0), putOp("b", "3", 0))).Revision))
		c.check(a.tables.HandOver(c.Context(), table, "b"))
		b := c.nodes["b"]
		c.await("b owns the table", b.owns)
		again, err := b.call(req)
		c.check(err)
		again.Term = first.Term
		if !bytes.Equal(first.Encode(), again.Encode()) || len(first.Result.Results[1].Rows) != 1 {
			c.Errorf("first %+v, then %+v", first, again)
		}
		<-time.After(mvcc.TrimDelay + 2*time.Second)
		late, err := b.call(req)
		c.check(err)
		if !late.Lost || late.Revision != first.Revision || len(late.Result.Results) != 3 || late.Result.Results[1].Rows != nil {
			c.Errorf("after the trimming: %+v", late)
		}
		if got := b.rowsAt(0); got != "a=3@4 b=3@4" {
			c.Errorf("rows %s", got)
		}
	})
}

func TestPollWaitsForTheNextRevisionAndEndsWithTheOwnership(t *testing.T) {
	withHistory(t, owner.Options{}, 0, func(c *testCluster, a *node) {
		poll := func(from int64) (*history.Answer, time.Duration, error) {
			began := time.Now()
			got, err := a.call(a.newRequest(api.OpPoll, history.AppendPoll(nil, history.Poll{From: history.Cursor{Revision: from}, Wait: true})))
			return got, time.Since(began), err
		}
		if got, took, err := poll(2); err != nil || (history.PollWait-took).Truncate(time.Second) != 0 || len(got.Events) > 0 || got.Next.Revision != 2 {
			c.Errorf("without a write: %+v, %v after %s", got, err, took)
		}
		time.AfterFunc(time.Second, func() { a.must(api.OpTxn, txnOf(putOp("k", "v", 0))) })
		if got, took, err := poll(2); err != nil || took != time.Second || len(got.Events) != 1 || got.Next.Revision != 3 {
			c.Errorf("with a write: %+v, %v after %s", got, err, took)
		}
		time.AfterFunc(time.Second, func() { c.check(a.tables.HandOver(c.Context(), table, "b")) })
		_, took, err := poll(3)
		c.code("with a hand-over", err, api.CodeStaleOwner)
		if took > 1100*time.Millisecond {
			c.Errorf("the poll ended after %s", took)
		}
	})
}

func TestRetentionCompactsAndTrimsAnIdleTable(t *testing.T) {
	const retention = 20 * time.Second
	withHistory(t, owner.Options{}, retention, func(c *testCluster, a *node) {
		for i := range 3 {
			a.must(api.OpTxn, txnOf(putOp("k", strings.Repeat(fmt.Sprint(i), 1000), 0)))
		}
		<-time.After(retention - time.Second)
		a.rowsAt(2)
		<-time.After(3 * time.Second)
		_, err := a.call(a.newRequest(api.OpQuery, txnOf(allAt(3))))
		c.code("after the retention", err, api.CodeCompacted)
		<-time.After(mvcc.TrimDelay + time.Second)
		for _, n := range c.nodes { // the floor's event stays, with what it replaced
			if events, past, values := n.keysIn(mvcc.SubEvent), n.keysIn(mvcc.SubPast), n.keysIn(mvcc.SubValue); events != 1 || past != 1 || values != 2 {
				c.Errorf("node %s has %d events, %d past heads and %d values", n.id, events, past, values)
			}
		}
		before, _ := a.tables.Local(table)
		<-time.After(2 * retention)
		if after, _ := a.tables.Local(table); after.Applied != before.Applied {
			c.Errorf("%d entries without any work", after.Applied-before.Applied)
		}
	})
}

func TestOwnerAppliesAChangedRetention(t *testing.T) {
	withHistory(t, owner.Options{}, 0, func(c *testCluster, a *node) {
		a.must(api.OpTxn, txnOf(putOp("k", "1", 0)))
		a.must(api.OpTxn, txnOf(putOp("k", "2", 0)))
		<-time.After(10 * time.Second)
		c.setHistory(5 * time.Second)
		c.await("the floor rises", func() bool { return a.must(api.OpQuery, txnOf()).Floor == 3 })
	})
}

func TestLeaseExpiresSoonAfterItsTTLAndDeletesItsRows(t *testing.T) {
	withHistory(t, owner.Options{}, 0, func(c *testCluster, a *node) {
		began := time.Now()
		a.must(api.OpGrant, leaseOf(7, 5))
		a.must(api.OpTxn, txnOf(putOp("b", "", 7), putOp("a", "", 7), putOp("c", "", 0)))
		got := a.must(api.OpPoll, history.AppendPoll(nil, history.Poll{From: history.Cursor{Revision: 3}, Wait: true}))
		for len(got.Events) == 0 {
			got = a.must(api.OpPoll, history.AppendPoll(nil, history.Poll{From: got.Next, Wait: true}))
		}
		if took := time.Since(began); took < 5*time.Second || took > 5500*time.Millisecond {
			c.Errorf("the lease ended after %s", took)
		}
		if e := got.Events; len(e) != 2 || e[0].Row.Key != "a" || e[1].Row.Key != "b" || !e[1].Deleted || e[1].Row.Modified != 3 {
			c.Errorf("events %+v", e)
		}
		if renewed := a.must(api.OpRenew, leaseOf(7, 0)); renewed.Leases != nil || a.rowsAt(0) != "c=@2" {
			c.Errorf("a renewal found %+v; rows %s", renewed.Leases, a.rowsAt(0))
		}
	})
}

func TestHandOversDoNotProlongALease(t *testing.T) {
	withHistory(t, owner.Options{}, 0, func(c *testCluster, n *node) {
		n.must(api.OpGrant, leaseOf(7, 30))
		for _, next := range []string{"b", "c", "a", "b"} {
			<-time.After(7 * time.Second)
			c.check(n.tables.HandOver(c.Context(), table, next))
			n = c.nodes[next]
			c.await("the next node owns the table", n.owns)
		}
		if !n.hasLease(7) {
			c.Error("the lease ended early")
		}
		<-time.After(4 * time.Second)
		if n.hasLease(7) {
			c.Error("the lease of 30 s exists after 32 s")
		}
	})
}

func TestConcurrentRenewalsShareEntries(t *testing.T) {
	withHistory(t, owner.Options{}, 0, func(c *testCluster, a *node) {
		const leases = 300
		for id := range history.LeaseID(leases) {
			a.must(api.OpGrant, leaseOf(id+1, int64(id)+10))
		}
		before, _ := a.tables.Local(table)
		records := a.keysIn(tables.SubID)
		var all sync.WaitGroup
		for id := range history.LeaseID(leases) {
			all.Go(func() {
				got, err := a.call(a.newRequest(api.OpRenew, leaseOf(id+1, 0)))
				if err != nil || len(got.Leases) != 1 || got.Leases[0].ID != id+1 || got.Leases[0].TTL != int64(id)+10 || got.Revision != 1 {
					c.Errorf("lease %d: %+v, %v", id+1, got, err)
				}
			})
		}
		all.Wait()
		if after, _ := a.tables.Local(table); after.Applied-before.Applied > leases/2 || a.keysIn(tables.SubID) != records {
			c.Errorf("%d entries, and %d dedup records", after.Applied-before.Applied, a.keysIn(tables.SubID)-records)
		}
	})
}

func TestIsolatedOwnerAcknowledgesNoRenewal(t *testing.T) {
	withHistory(t, owner.Options{}, 0, func(c *testCluster, a *node) {
		a.must(api.OpGrant, leaseOf(7, 10))
		c.isolate("a")
		_, err := a.call(a.newRequest(api.OpRenew, leaseOf(7, 0)))
		c.code("renewal", err, api.CodeOutcomeUnknown)
	})
}

func TestIsolatedOwnerAnswersNoRead(t *testing.T) {
	withHistory(t, owner.Options{}, 0, func(c *testCluster, a *node) {
		a.must(api.OpTxn, txnOf(putOp("k", "old", 0)))
		c.isolate("a")
		if got, err := a.call(a.newRequest(api.OpQuery, txnOf(allAt(0)))); err == nil {
			c.Errorf("it has answered %+v", got.Result)
		}
	})
}

func TestLeaseOutlastsATimeInWhichNoRenewalCouldCommit(t *testing.T) {
	withHistory(t, owner.Options{}, 0, func(c *testCluster, a *node) {
		const ttl = mvcc.LeaseTick + 3*time.Second // so that a tick has failed shortly before the deadline
		a.must(api.OpGrant, leaseOf(7, int64(ttl.Seconds())))
		c.cut(func(_, _ string, m raftwire.RaftMessage) bool { return len(m.GetEntries()) > 0 })
		<-time.After(ttl - 400*time.Millisecond)
		c.cut(func(string, string, raftwire.RaftMessage) bool { return false })
		<-time.After(time.Second)
		if renewed := a.must(api.OpRenew, leaseOf(7, 0)); len(renewed.Leases) != 1 {
			c.Error("the lease has expired")
		}
	})
}

func TestFullDiskTakesOnlyWritesThatAddNothing(t *testing.T) {
	var full atomic.Bool
	mayWrite := func(api.TableID) error {
		if full.Load() {
			return &api.Error{Code: api.CodeDiskFull}
		}
		return nil
	}
	withHistory(t, owner.Options{MayWrite: mayWrite}, 0, func(c *testCluster, a *node) {
		a.must(api.OpGrant, leaseOf(7, 3))
		a.must(api.OpGrant, leaseOf(8, 100))
		a.must(api.OpTxn, txnOf(putOp("a", "", 7), putOp("b", "", 8), putOp("c", "", 0)))
		full.Store(true)
		for _, n := range c.nodes {
			n.host.SetDiskFull(true) // the followers drop all other entries
		}
		_, err := a.call(a.newRequest(api.OpTxn, txnOf(putOp("d", "", 0))))
		c.code("put", err, api.CodeDiskFull)
		_, err = a.call(a.newRequest(api.OpGrant, leaseOf(9, 100)))
		c.code("grant", err, api.CodeDiskFull)
		a.must(api.OpRenew, leaseOf(8, 0))
		a.must(api.OpRevoke, leaseOf(8, 0))
		a.must(api.OpTxn, txnOf(history.Op{Delete: &history.Delete{Span: history.Key("c")}}))
		c.await("the other lease expires", func() bool { return a.rowsAt(0) == "" })
		a.must(api.OpCompact, history.AppendCompact(nil, 5))
		<-time.After(mvcc.TrimDelay + 2*time.Second)
		if events := c.nodes["b"].keysIn(mvcc.SubEvent); events != 1 {
			c.Errorf("%d events are left", events)
		}
	})
}

func TestLoadClosesATableUntilItOpensAtTheGivenRevision(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 0)
		a := c.open("a")
		c.startMaintenance()
		load := func(l history.Load) { a.must(api.OpLoad, history.AppendLoad(nil, &l)) }
		load(history.Load{Step: history.LoadBegin})
		load(history.Load{
			Step: history.LoadRows, Leases: []history.Lease{{ID: 7, TTL: 5}},
			Rows: []history.Row{{Key: "k", Value: []byte("v"), Created: 40, Modified: 50, Writes: 3, Lease: 7}},
		})
		for _, req := range []*api.Request{
			request(api.OpGet, "k", ""), request(api.OpPut, "k", "w"), a.newRequest(api.OpQuery, txnOf()), a.newRequest(api.OpRenew, leaseOf(7, 0)),
			a.newRequest(api.OpPoll, history.AppendPoll(nil, history.Poll{})),
		} {
			_, err := a.tables.Execute(t.Context(), table, req)
			c.code(req.Op.String(), err, api.CodeNotReady)
		}
		<-time.After(20 * time.Second)
		load(history.Load{Step: history.LoadOpen, Revision: 1e9})
		<-time.After(4 * time.Second)
		if got := a.rowsAt(1e9); got != "k=v@50" {
			t.Errorf("rows %s", got)
		}
		if old := a.must(api.OpPoll, history.AppendPoll(nil, history.Poll{From: history.Cursor{Revision: 51}})); !old.Lost || old.Floor != 1e9 {
			t.Errorf("an old watch gets %+v", old)
		}
		c.await("the lease expires", func() bool { return a.must(api.OpQuery, txnOf()).Revision == 1e9+1 })
	})
}

func TestMalformedCallIsRefusedBeforeTheLog(t *testing.T) {
	withHistory(t, owner.Options{}, 0, func(c *testCluster, a *node) {
		for _, op := range []api.Op{api.OpTxn, api.OpQuery, api.OpCompact, api.OpGrant, api.OpRevoke, api.OpRenew, api.OpLoad, api.OpPoll, wire.OpTick} {
			_, err := a.call(a.newRequest(op, []byte{1, 0xff}))
			c.code(op.String(), err, api.CodeBadRequest)
		}
		_, err := a.call(a.newRequest(api.OpQuery, txnOf(putOp("k", "v", 0))))
		c.code("a query with a put", err, api.CodeBadRequest)
	})
}
