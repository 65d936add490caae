package mvcc_test

import (
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"tidal/node/api"
	"tidal/node/internal/format/history"
	"tidal/node/internal/format/wire"
	"tidal/node/internal/state/mvcc"
)

func stamped(c wire.Command, unixMilli int64, client string) wire.Command {
	c.Stamp = wire.Stamp{Time: unixMilli, Client: client}
	return entry(wire.AppendCommand(nil, &c))
}

func (x *testTable) poll(p history.Poll) *history.Answer {
	x.Helper()
	r, err := x.open()
	x.check(err)
	defer func() { x.check(r.Close()) }()
	a, err := r.Poll(p, history.PollBytes)
	if p.Time != 0 {
		a, err = r.Moment(p.Time)
	}
	x.check(err)
	a, err = history.DecodeAnswer(a.Encode())
	x.check(err)
	return a
}

func TestLogLabelsTheFirstEventOfARevisionInAnySpanAndTheTTLsOfEndedLeases(t *testing.T) {
	t.Parallel()
	x := newTable(t)
	x.must(txn(put("b0", 1, 0)), lease(api.OpGrant, 7, 30))
	x.must(stamped(txn(put("a", 1, 0), put("b1", 1, 7), put("b2", 300, 0)), 5000, "ada"), stamped(lease(api.OpRevoke, 7, 0), 6000, "bob"))
	a := x.poll(history.Poll{From: history.Cursor{Revision: 2}, Span: history.Prefix("b"), Log: true, KeysOnly: true})
	want := []history.Label{{}, {Stamp: wire.Stamp{Time: 5000, Client: "ada"}, TTL: 30}, {}, {Stamp: wire.Stamp{Time: 6000, Client: "bob"}}}
	if diff := cmp.Diff(want, a.Log.Labels); diff != "" || len(a.Events[2].Row.Value) != 0 {
		t.Errorf("%s\n%+v", diff, a.Events)
	}
}

func TestTimesAscendAcrossOwnersAndRecoverFromAWrongClock(t *testing.T) {
	t.Parallel()
	x := newTable(t)
	const year = 365 * 24 * 3600 * 1000
	for _, at := range []int64{100_000, 99_000, 101_000, year, 102_000} {
		x.must(stamped(txn(put("k", 1, 0)), at, "ada"))
	}
	var times []int64
	for _, label := range x.poll(history.Poll{From: history.Cursor{Revision: 2}, Log: true}).Log.Labels {
		times = append(times, label.Stamp.Time)
	}
	if diff := cmp.Diff([]int64{100_000, 100_000, 101_000, year, 102_000}, times); diff != "" {
		t.Error(diff)
	}
}

func TestMomentIsTheLastRevisionUpToATimeThatTheTableKnows(t *testing.T) {
	t.Parallel()
	x := newTable(t)
	expect := func(at, revision int64, lost bool) {
		t.Helper()
		if a := x.poll(history.Poll{Log: true, Time: at}); a.Lost != lost || (revision != 0 && a.Log.Moment.Revision != revision) {
			t.Errorf("at %d: revision %d and lost %t, want %d and %t", at, a.Log.Moment.Revision, a.Lost, revision, lost)
		}
	}
	x.must(txn(put("k", 1, 0)), txn(put("k", 1, 0))) // before feature level 4
	expect(5000, 0, true)
	x.must(stamped(entry(mvcc.TickEntry()), 3500, ""))
	for revision := int64(4); revision <= 20; revision++ {
		x.must(stamped(txn(put("k", 1, 0)), revision*1000, "ada"))
	}
	expect(3499, 3, true)
	expect(3500, 3, false)
	for revision := int64(4); revision <= 20; revision++ {
		expect(revision*1000, revision, false)
		expect(revision*1000+999, revision, false)
	}
	x.must(compact(10))
	expect(9999, 10, true)
	expect(10_000, 10, false)
	x.must(stamped(entry(mvcc.ConfigureEntry(mvcc.Settings{Start: 500})), 30_000, ""))
	expect(29_999, 500, true)
	expect(30_000, 500, false)
	if a := x.poll(history.Poll{From: history.Cursor{Revision: 500}, Log: true}); !a.Lost {
		t.Error("the log passes a jump of the revision in silence")
	}
}

func TestKeptHistoryOutlastsCompactionsUntilItsAge(t *testing.T) {
	t.Parallel()
	x := newTable(t)
	x.must(entry(mvcc.ConfigureEntry(mvcc.Settings{Keep: time.Hour})))
	oldest := func() int64 { return x.poll(history.Poll{Log: true}).Log.Oldest }
	for minute := range int64(200) { // revision r is written at minute r-2
		x.must(compact(x.must(txn(put("k", 300, 0))).Revision))
		x.w.Advance(time.Minute)
		x.must(entry(mvcc.TickEntryAt(wire.Level4)), entry(mvcc.TickEntryAt(wire.Level4)))
		anHourAgo := max(minute+1-60+2, 1)
		if got := oldest(); got > anHourAgo || got < anHourAgo-3 {
			t.Fatalf("after minute %d the oldest revision is %d, want about %d", minute, got, anHourAgo)
		}
		if _, err := x.query(history.Range{Span: history.Key("k"), Revision: anHourAgo, Kept: true}); err != nil {
			t.Fatalf("after minute %d: %v", minute, err)
		}
	}
	for _, q := range []history.Range{{Revision: 200}, {Revision: oldest() - 1, Kept: true}} {
		if _, err := x.query(q); api.CodeOf(err) != api.CodeCompacted {
			t.Errorf("%+v: %v", q, err)
		}
	}
	state := x.w.State()
	if stored := mvcc.ReadState(wire.NewReader(mvcc.AppendState(nil, &state))); stored != state {
		t.Errorf("the state %+v is stored as %+v", state, stored)
	}
	x.must(entry(mvcc.ConfigureEntry(mvcc.Settings{})))
	x.tickAfter(mvcc.TrimDelay)
	if events := x.keysIn(mvcc.SubEvent); events != 1 {
		t.Errorf("%d events are left without a time to keep them", events)
	}
}
