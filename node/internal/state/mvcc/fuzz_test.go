package mvcc_test

import (
	"errors"
	"testing"

	"tidal/node/api"
	"tidal/node/internal/disk/store"
	"tidal/node/internal/format/history"
	"tidal/node/internal/format/wire"
	"tidal/node/internal/state/mvcc"
)

// sampleTable has every kind of record.
func sampleTable(t *testing.T) *testTable {
	t.Helper()
	x := newTable(t)
	x.must(lease(api.OpGrant, 7, 5), txn(put("a", 300, 7), put("b", 1, 0)), txn(put("a", 1, 7), remove(history.Key("b"))))
	return x
}

// readAll reads all that a reader offers.
func (x *testTable) readAll() error {
	r, err := x.open()
	x.check(err)
	_, current := r.Query(&history.Txn{Then: []history.Op{{Range: &history.Range{}}, {Range: &history.Range{Revision: r.State().Floor + 2}}}})
	_, events := r.Poll(history.Poll{From: history.Cursor{Revision: 1}, Previous: true}, history.PollBytes)
	_, leases := r.Leases(history.LeaseRequest{All: true}, 0)
	_, keys := r.Leases(history.LeaseRequest{ID: 7, Keys: true}, 0)
	if api.CodeOf(current) == api.CodeFutureRevision {
		current = nil
	}
	return errors.Join(current, events, leases, keys, r.Close(), mvcc.Leases(x.db, tableID, func(history.Lease) error { return nil }))
}

// FuzzApplyCommand applies any command. One that its decoder accepts must not stop the replica or damage the table, even
// if no entry node has checked it.
func FuzzApplyCommand(f *testing.F) {
	previous := history.Op{Delete: &history.Delete{Span: history.Span{From: "a"}, Previous: true}}
	for _, c := range []wire.Command{
		txn(put("a", 1, 0), put("a", 300, 7), previous, history.Op{Range: &history.Range{Revision: 2}}), compact(3), lease(api.OpRevoke, 7, 0),
		entry(mvcc.RenewalEntry(api.RequestID{}, []history.LeaseID{7, 8})), entry(mvcc.ConfigureEntry(mvcc.Settings{Retention: 1, Keep: 1})), load(history.Load{}),
		{Op: wire.OpExpire, Value: []byte{1, 1, 7, 0x88, 0x27}},
	} {
		f.Add(byte(c.Op), c.Value)
	}
	f.Fuzz(func(t *testing.T, op byte, value []byte) {
		x := sampleTable(t)
		x.w.Advance(10e9)
		b := x.db.NewBatch()
		o, err := x.w.Apply(b, &wire.Command{Op: api.Op(op), Value: value})
		request, undecodable := history.DecodeTxn(value)
		isTxn := api.Op(op) == api.OpTxn && undecodable == nil
		if err != nil {
			x.check(b.Close())
			if isTxn {
				t.Fatal(err)
			}
			return
		}
		x.check(b.Commit(false))
		x.w.Committed()
		if isTxn && o.Refusal == 0 {
			result, _, err := mvcc.Replay(request, o, x.open)
			if err != nil || result.Revision != o.Revision {
				t.Errorf("outcome %+v has the result %+v, %v", o, result, err)
			}
		}
		x.tickAfter(mvcc.TrimDelay)
		x.check(x.readAll())
	})
}

// FuzzStoredRecords reads and changes a table in which one record is damaged. That may fail, but not panic or hang.
func FuzzStoredRecords(f *testing.F) {
	f.Add(byte(0), []byte("a"), []byte{2, 3, 0, 1, 2, 7, 9, 100})
	f.Add(byte(3), []byte("a\x00\x01"), []byte{1, 1})
	f.Add(byte(5), []byte{7: 2, 11: 0}, []byte{1, 0, 1, 5, 1, 'z'})
	f.Add(byte(6), []byte{7: 7}, []byte{1, 5, 5, 5})
	f.Add(byte(8), []byte{1}, []byte{1})
	f.Fuzz(func(t *testing.T, sub byte, key, value []byte) {
		x := sampleTable(t)
		b := x.db.NewBatch()
		b.Set(append(store.GroupKey(uint64(tableID), store.SubState+sub%9), key...), value)
		x.check(b.Commit(false))
		_ = x.readAll()
		mvcc.ReadState(wire.NewReader(value))
		mvcc.ReadOutcome(wire.NewReader(value))
		b = x.db.NewBatch()
		for _, c := range []wire.Command{lease(api.OpRevoke, 7, 0), txn(remove(history.Span{})), compact(3), entry(mvcc.TickEntry())} {
			if _, err := x.w.Apply(b, &c); err != nil {
				break
			}
			x.w.Advance(mvcc.TrimDelay)
		}
		x.check(b.Close())
	})
}
