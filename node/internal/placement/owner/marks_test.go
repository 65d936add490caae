package owner_test

import (
	"context"
	"errors"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"tidal/node/api"
	"tidal/node/internal/format/history"
	"tidal/node/internal/format/wire"
	"tidal/node/internal/placement/owner"
)

// mark gives the history table its marks on every node.
func (c *testCluster) mark(m wire.TableMarks) {
	for _, n := range c.nodes {
		setting := info(table)
		setting.History, setting.TableMarks = wire.History{On: true}, m
		c.check(n.tables.Update(setting))
	}
}

func TestTableStartsAboveItsNameAndReservesAhead(t *testing.T) {
	const start, step = 7 * wire.RevisionStep, wire.RevisionStep
	var reserved atomic.Int64
	o := owner.Options{Space: owner.SpaceOptions{Level: func() uint64 { return wire.Level4 }}, Reserve: func(_ context.Context, r api.Reached) error {
		if reserved.Swap(r.Revision) == 0 {
			return errors.New("no quorum")
		}
		return nil
	}}
	synctest.Test(t, func(t *testing.T) {
		c := newClusterWith(t, o)
		a := c.open("a")
		c.startMaintenance()
		a.must(api.OpLoad, history.AppendLoad(nil, &history.Load{Step: history.LoadBegin}))
		c.mark(wire.TableMarks{Start: start})
		a.must(api.OpLoad, history.AppendLoad(nil, &history.Load{Step: history.LoadOpen, Revision: 5}))
		if got := a.must(api.OpTxn, txnOf(putOp("k", "v", 0))).Revision; got != start+1 || reserved.Load() != 0 {
			t.Fatalf("the first write has revision %d, and %d is reserved", got, reserved.Load())
		}
		a.must(api.OpTxn, txnOf(history.Op{Delete: &history.Delete{Span: history.Key("k")}}))
		a.must(api.OpLoad, history.AppendLoad(nil, &history.Load{Step: history.LoadBegin}))
		open := history.AppendLoad(nil, &history.Load{Step: history.LoadOpen, Revision: start + 3*step})
		_, err := a.call(a.newRequest(api.OpLoad, open))
		c.code("a load that cannot reserve its revision", err, api.CodeNotReady)
		a.must(api.OpLoad, open)
		reserved.Store(1) // the metadata has not got it
		c.await("the upkeep reserves", func() bool { return reserved.Load() == start+4*step })
		reserved.Store(1)
		c.mark(wire.TableMarks{Reserved: wire.Unreported})
		c.await("the upkeep replaces a guess", func() bool { return reserved.Load() == start+4*step })
	})
}

func TestReadOnlyTableKeepsItsRowsAndAnswersRepeats(t *testing.T) {
	withHistory(t, owner.Options{}, 0, func(c *testCluster, a *node) {
		a.must(api.OpGrant, leaseOf(7, 2))
		put := a.newRequest(api.OpTxn, txnOf(putOp("k", "v", 7)))
		first, err := a.call(put)
		c.check(err)
		c.mark(wire.TableMarks{ReadOnly: true})
		for _, req := range []*api.Request{
			request(api.OpPut, "k", "w"), request(api.OpDelete, "k", ""), a.newRequest(api.OpTxn, txnOf(putOp("j", "v", 0))),
			a.newRequest(api.OpGrant, leaseOf(8, 2)), a.newRequest(api.OpRenew, leaseOf(7, 0)), a.newRequest(api.OpRevoke, leaseOf(7, 0)),
		} {
			_, err = a.tables.Execute(c.Context(), table, req)
			c.code(req.Op.String(), err, api.CodeConflict)
		}
		again, err := a.call(put)
		c.check(err)
		<-time.After(time.Minute)
		if now := a.must(api.OpQuery, txnOf()).Revision; now != first.Revision || again.Revision != now {
			t.Errorf("the table is at revision %d, the put had %d, and its repeat %d", now, first.Revision, again.Revision)
		}
		c.mark(wire.TableMarks{})
		c.await("the lease expires", func() bool { return a.must(api.OpQuery, txnOf()).Revision == first.Revision+1 })
	})
}
