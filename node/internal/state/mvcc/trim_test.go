package mvcc_test

import (
	"errors"
	"testing"
	"time"

	"tidal/node/api"
	"tidal/node/internal/format/history"
	"tidal/node/internal/format/wire"
	"tidal/node/internal/state/mvcc"
)

func TestTrimmingLeavesNothingButCurrentRows(t *testing.T) {
	t.Parallel()
	x := newTable(t)
	const rows = 3000
	x.fill(rows, 300, 7)
	keep := history.Op{Put: &history.Put{Key: "kept", KeepValue: true}}
	x.must(txn(put("kept", 300, 0)), txn(keep), txn(put("twice", 300, 0)), txn(put("twice", 300, 0)), lease(api.OpRevoke, 7, 0))
	x.must(compact(x.must(txn(put("floor", 1, 0))).Revision))
	x.tickAfter(mvcc.TrimDelay - time.Millisecond)
	all := x.keysIn(mvcc.SubEvent)
	x.tickAfter(time.Millisecond)
	if left := x.keysIn(mvcc.SubEvent); all != rows+5 || left == all || left < 100 {
		t.Errorf("one tick leaves %d of %d events", left, all)
	}
	x.tickAfter(0)
	for sub, want := range map[byte]int{mvcc.SubRow: 3, mvcc.SubValue: 2, mvcc.SubEvent: 1, mvcc.SubPast: 0, mvcc.SubLease: 0, mvcc.SubAttached: 0, mvcc.SubDue: 0} {
		if got := x.keysIn(sub); got != want {
			t.Errorf("keyspace %#x has %d keys, want %d", sub, got, want)
		}
	}
	if got, err := x.query(history.Range{Span: history.Key("kept")}); err != nil || len(got.Rows[0].Value) != 300 {
		t.Errorf("the kept value: %+v, %v", got, err)
	}
}

func TestFrequentCompactionsDoNotPutTrimmingOff(t *testing.T) {
	t.Parallel()
	x := newTable(t)
	const step = 10 * time.Second
	for range 100 {
		x.must(compact(x.must(txn(put("k", 1, 0))).Revision))
		x.tickAfter(step)
	}
	if got, most := x.keysIn(mvcc.SubEvent), int(2*mvcc.TrimDelay/step)+1; got > most {
		t.Errorf("%d events are left, want at most %d", got, most)
	}
}

func TestRetentionCompactsToTheNewestRevisionOfItsAge(t *testing.T) {
	t.Parallel()
	x := newTable(t)
	x.must(entry(mvcc.ConfigureEntry(mvcc.Settings{Retention: time.Hour})))
	for range 100 { // revision r is written at minute r-2
		x.must(txn(put("k", 1, 0)))
		x.w.Advance(time.Minute)
	}
	for _, step := range []struct {
		after time.Duration
		floor int64
	}{{0, 42}, {30 * time.Second, 42}, {30 * time.Second, 43}, {2 * time.Hour, 101}} {
		x.tickAfter(step.after)
		if x.w.State().Floor != step.floor {
			t.Errorf("at %s the floor is %d, want %d", x.w.State().Clock, x.w.State().Floor, step.floor)
		}
	}
}

func TestLoadOverwritesRowsWithoutLeavingValues(t *testing.T) {
	t.Parallel()
	x := newTable(t)
	row := func(key string, id history.LeaseID) history.Row {
		return history.Row{Key: key, Value: make([]byte, 300), Created: 1, Modified: 1, Writes: 1, Lease: id}
	}
	rows := history.Load{Step: history.LoadRows, Leases: []history.Lease{{ID: 7, TTL: 5}}, Rows: []history.Row{row("a", 7), row("b", 7)}, Deletes: []string{"b"}}
	x.must(load(history.Load{Step: history.LoadBegin}), load(rows), load(rows))
	for _, sub := range []byte{mvcc.SubRow, mvcc.SubValue, mvcc.SubLease, mvcc.SubAttached, mvcc.SubDue} {
		if got := x.keysIn(sub); got != 1 || x.w.State().Leases != 1 {
			t.Errorf("keyspace %#x has %d keys, and the state %d leases", sub, got, x.w.State().Leases)
		}
	}
}

func TestOnlyLevel4FreesWhatTheFloorReplaced(t *testing.T) {
	t.Parallel()
	x := newTable(t)
	const rows = 3000
	x.fill(rows, 300, 0)
	// The first event of the floor needs its value, although a later one replaces it.
	request := &history.Txn{Then: []history.Op{put("z", 300, 0), {Delete: &history.Delete{Span: history.Span{From: "k"}, Previous: true}}}}
	o := x.must(txn(request.Then...))
	x.must(compact(o.Revision))
	x.w.Advance(mvcc.TrimDelay)
	for _, step := range []struct {
		level        uint64
		past, values int
	}{{wire.Level3, rows + 1, rows + 1}, {wire.Level4, 0, 1}} {
		for range 3 {
			x.must(entry(mvcc.TickEntryAt(step.level)))
			state := x.w.State()
			if stored := mvcc.ReadState(wire.NewReader(mvcc.AppendState(nil, &state))); stored != state {
				t.Errorf("the state %+v is stored as %+v", state, stored)
			}
		}
		if past, values := x.keysIn(mvcc.SubPast), x.keysIn(mvcc.SubValue); past != step.past || values != step.values {
			t.Errorf("level %d leaves %d past heads and %d values", step.level, past, values)
		}
		freed := step.past == 0
		if _, lost, err := mvcc.Replay(request, o, x.open); lost != freed || err != nil {
			t.Errorf("a repeat at level %d: lost is %t, %v", step.level, lost, err)
		}
		r, err := x.open()
		x.check(err)
		a, err := r.Poll(history.Poll{From: history.Cursor{Revision: o.Revision}, Previous: true}, 8<<20)
		x.check(errors.Join(err, r.Close()))
		if len(a.Events) != rows+2 || len(a.Events[0].Row.Value) != 300 || (a.Events[1].Previous == nil) != freed {
			t.Errorf("a poll at level %d has %d events", step.level, len(a.Events))
		}
	}
}
