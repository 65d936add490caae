package table_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"tidal/node/api"
	"tidal/node/internal/disk/store"
	"tidal/node/internal/format/history"
	"tidal/node/internal/format/wire"
	"tidal/node/internal/state/mvcc"
	"tidal/node/internal/state/table"
)

func configure() entry { return entry{data: mvcc.ConfigureEntry(mvcc.Settings{})} }

func historyEntry(op api.Op, value []byte) entry {
	return entry{data: encode(wire.Command{Op: op, Value: value})}
}

// leasedTable returns a history table with every kind of record.
func leasedTable(t *testing.T) *replica {
	t.Helper()
	r := newReplica(t)
	put := &history.Txn{Then: []history.Op{{Put: &history.Put{Key: "a", Value: make([]byte, 300), Lease: 7}}}}
	r.apply(configure(), historyEntry(api.OpGrant, history.AppendLeaseRequest(nil, history.LeaseRequest{ID: 7, TTL: 9})),
		parse(t, "put a 1 id=x"), historyEntry(api.OpTxn, history.AppendTxn(nil, put)))
	return r
}

func TestHashCoversEveryKeyspaceOfAHistoryTable(t *testing.T) {
	r := leasedTable(t)
	for sub := mvcc.SubRow; sub <= mvcc.SubDue; sub++ {
		before := r.hash()
		view, err := table.View(r.db, tableID)
		r.check(err)
		ofView, err := table.HashView(view, func(int) error { return nil })
		r.check(err)
		r.check(view.Close())
		b := r.db.NewBatch()
		b.DeleteRange(store.GroupKey(uint64(tableID), sub), store.GroupEnd(uint64(tableID), sub))
		r.check(b.Commit(false))
		if r.hash() == before || ofView != before {
			t.Errorf("the hash misses keyspace %#x", sub)
		}
	}
}

func TestSnapshotOfAHistoryTableHasHeadsValuesAndLeases(t *testing.T) {
	r := leasedTable(t)
	b := r.db.NewBatch()
	b.Set(store.GroupKey(uint64(tableID), store.SubApplied), []byte("position"))
	r.check(b.Commit(false))
	s, err := table.OpenSnapshot(r.db, tableID)
	r.check(err)
	defer s.Close()
	r.apply(historyEntry(api.OpRevoke, history.AppendLeaseRequest(nil, history.LeaseRequest{ID: 7})))
	got := []string{fmt.Sprint("revision ", s.History.Revision)}
	for row, err := range s.HistoryRows {
		got = append(got, fmt.Sprintf("%s %d bytes %d-%d %d writes, lease %d %v", row.Key, len(row.Value), row.Created, row.Modified, row.Writes, row.Lease, err))
	}
	for l, err := range s.Leases {
		got = append(got, fmt.Sprintf("lease %d of %d s %v", l.ID, l.TTL, err))
	}
	if want := []string{"revision 3", "a 300 bytes 2-3 2 writes, lease 7 <nil>", "lease 7 of 9 s <nil>"}; !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
}

func TestSwitchSeesTheRowsOfItsOwnBatch(t *testing.T) {
	r := newReplica(t)
	changes := r.recordChanges()
	r.apply(parse(t, "put a 1"), parse(t, "put b 1"), configure(), parse(t, "put a 2 if-match=1"), parse(t, "delete b"), parse(t, "delete b"))
	if got := strings.Join(*changes, " "); got != "a=1@1 b=1@2 a=2@4 -b@5" || r.m.History().Revision != 5 {
		t.Errorf("changes %s, state %+v", got, r.m.History())
	}
}

// Its old versions must not come back as revisions.
func TestSwitchOfAnEmptiedTableStartsAtItsIndex(t *testing.T) {
	r := newReplica(t)
	r.apply(parse(t, "put a 1 id=x"), parse(t, "delete a id=y"), parse(t, "tick after=1h"), configure())
	if s := r.m.History(); s.Revision != 4 || s.Floor != 4 {
		t.Errorf("state %+v", s)
	}
}

func TestRefusedLoadLeavesATableWithoutHistory(t *testing.T) {
	r := newReplica(t)
	for _, step := range []history.LoadStep{history.LoadRows, history.LoadOpen, history.LoadBegin} {
		r.apply(historyEntry(api.OpLoad, history.AppendLoad(nil, &history.Load{Step: step})), parse(t, "put a 1"))
	}
	a := r.apply(historyEntry(api.OpTxn, history.AppendTxn(nil, &history.Txn{})))[0]
	r.reopen()
	if a.Code != api.CodeNoHistory || r.m.History() != nil {
		t.Errorf("answer %+v, state %+v", a, r.m.History())
	}
}

// staleHead returns an old head once, as if a snapshot was installed between two reads.
type staleHead struct {
	table.Reader

	head []byte
}

func (s *staleHead) Get(key []byte) ([]byte, bool, error) {
	if head := s.head; head != nil {
		s.head = nil
		return head, true, nil
	}
	return s.Reader.Get(key)
}

func TestGetReadsAgainIfTheValueIsGone(t *testing.T) {
	r := leasedTable(t)
	head, _, err := r.db.Get(append(store.GroupKey(uint64(tableID), mvcc.SubRow), "a"...))
	r.check(err)
	b := r.db.NewBatch()
	b.DeleteRange(store.GroupKey(uint64(tableID), mvcc.SubValue), store.GroupEnd(uint64(tableID), mvcc.SubValue))
	r.check(b.Commit(false))
	if _, _, err = table.Get(r.db, tableID, "a"); err == nil {
		t.Error("a row without its value was read")
	}
	r.apply(parse(t, "put a new"))
	if row, _, err := table.Get(&staleHead{r.db, head}, tableID, "a"); err != nil || string(row.Value) != "new" {
		t.Errorf("got %+v, %v", row, err)
	}
}
