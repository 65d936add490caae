package mvcc_test

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"tidal/node/api"
	"tidal/node/internal/disk/store"
	"tidal/node/internal/format/history"
	"tidal/node/internal/format/wire"
	"tidal/node/internal/state/mvcc"
)

const tableID api.TableID = 2

// testTable is a writer on a database of its own in memory.
type testTable struct {
	testing.TB

	db     *store.DB
	w      *mvcc.Writer
	counts mvcc.Counts
}

func newTable(tb testing.TB) *testTable {
	tb.Helper()
	x := &testTable{TB: tb, w: mvcc.NewWriter(tableID, mvcc.Start(0), func(mvcc.Change) {})}
	cache := mvcc.NewCache(16 << 10)
	_, cache.Verify = tb.(*testing.T)
	x.w.UseCache(cache)
	var err error
	x.db, err = store.Open("db", store.Options{FS: vfs.NewMem()})
	x.check(err)
	tb.Cleanup(func() { x.check(x.db.Close()) })
	return x
}

func (x *testTable) check(err error) {
	x.Helper()
	if err != nil {
		x.Fatal(err)
	}
}

// apply applies commands in one batch, and returns the outcome of the last.
func (x *testTable) apply(commands ...wire.Command) (o *mvcc.Outcome) {
	x.Helper()
	b := x.db.NewBatch()
	for i := range commands {
		var err error
		o, err = x.w.Apply(b, &commands[i])
		x.check(err)
	}
	x.check(b.Commit(false))
	x.w.Committed()
	return o
}

// must is apply for commands of which the last must succeed.
func (x *testTable) must(commands ...wire.Command) *mvcc.Outcome {
	x.Helper()
	o := x.apply(commands...)
	if o.Refusal != 0 {
		x.Fatal(o.Err())
	}
	return o
}

// refuses checks that a command is refused, and writes nothing.
func (x *testTable) refuses(c wire.Command, want mvcc.Refusal) {
	x.Helper()
	b, before := x.db.NewBatch(), x.w.State()
	o, err := x.w.Apply(b, &c)
	x.check(err)
	if o.Refusal != want || !b.Empty() || x.w.State() != before {
		x.Errorf("got refusal %d, want %d (%v); the batch is empty: %t", o.Refusal, want, want.Err(), b.Empty())
	}
	x.check(b.Close())
	x.w.Committed()
}

func (x *testTable) open() (*mvcc.Reader, error) {
	view, err := x.db.View(store.GroupRange(uint64(tableID)))
	r := mvcc.NewReader(view, tableID, x.w.State())
	r.UseCounts(&x.counts)
	return r, err
}

func (x *testTable) query(q history.Range) (history.Result, error) {
	r, err := x.open()
	x.check(err)
	defer func() { x.check(r.Close()) }()
	result, err := r.Query(&history.Txn{Then: []history.Op{{Range: &q}}})
	if err != nil {
		return result, err
	}
	return result.Results[0], nil
}

func (x *testTable) keysIn(sub byte) (n int) {
	x.check(x.db.Scan(store.GroupKey(uint64(tableID), sub), store.GroupEnd(uint64(tableID), sub), func(_, _ []byte) error {
		n++
		return nil
	}))
	return n
}

// tickAfter applies one tick after some time.
func (x *testTable) tickAfter(d time.Duration) {
	x.w.Advance(d)
	x.must(entry(mvcc.TickEntry()))
}

func entry(data []byte) wire.Command {
	c, _ := wire.DecodeCommand(data)
	return c
}

func txn(ops ...history.Op) wire.Command { return txnIf(nil, ops...) }

func txnIf(compares []history.Compare, ops ...history.Op) wire.Command {
	return wire.Command{Op: api.OpTxn, Value: history.AppendTxn(nil, &history.Txn{If: compares, Then: ops})}
}

func put(key string, size int, lease history.LeaseID) history.Op {
	return history.Op{Put: &history.Put{Key: key, Value: []byte(strings.Repeat("v", size)), Lease: lease}}
}

func remove(span history.Span) history.Op { return history.Op{Delete: &history.Delete{Span: span}} }

func compact(revision int64) wire.Command {
	return wire.Command{Op: api.OpCompact, Value: history.AppendCompact(nil, revision)}
}

func lease(op api.Op, id history.LeaseID, ttl int64) wire.Command {
	return wire.Command{Op: op, Value: history.AppendLeaseRequest(nil, history.LeaseRequest{ID: id, TTL: ttl})}
}

func load(l history.Load) wire.Command {
	return wire.Command{Op: api.OpLoad, Value: history.AppendLoad(nil, &l)}
}

func keyOf(i int) string { return fmt.Sprintf("k%06d", i) }

// fill loads rows 0 to n-1, with values of a size and a lease that may be 0.
func (x *testTable) fill(n, size int, id history.LeaseID) {
	x.Helper()
	l := history.Load{Step: history.LoadRows}
	if id != 0 {
		l.Leases = []history.Lease{{ID: id, TTL: 10}}
	}
	x.must(load(history.Load{Step: history.LoadBegin}), load(l))
	value := make([]byte, size)
	for i := range n {
		l.Rows = append(l.Rows, history.Row{Key: keyOf(i), Value: value, Created: 1, Modified: int64(1 + i%7), Writes: 1, Lease: id})
		if len(l.Rows) == 10_000 || len(l.Rows)*size > 4<<20 || i == n-1 {
			x.must(load(l))
			l.Rows = nil
		}
	}
	x.must(load(history.Load{Step: history.LoadOpen, Revision: 10}))
}
