package mvcc_test

import (
	"fmt"
	"math/rand/v2"
	"reflect"
	"testing"

	"tidal/cmd/tidal/e2e/tier"
	"tidal/node/internal/disk/store"
	"tidal/node/internal/format/history"
	"tidal/node/internal/state/mvcc"
)

// putEach puts the rows 0 to n-1 of a prefix.
func (x *testTable) putEach(prefix string, n int) {
	x.Helper()
	for i := range n {
		x.must(txn(put(prefix+keyOf(i), 1, 0)))
	}
}

// costOf returns the count of a range, and the number of keys that the read has visited.
func (x *testTable) costOf(q history.Range) (rows int64, visited int) {
	x.Helper()
	view, err := x.db.View(store.GroupRange(uint64(tableID)))
	x.check(err)
	view.SetMeter(func(n int) error {
		if n == 1 { // more at a time are deleted keys, which the store purges
			visited++
		}
		return nil
	})
	r := mvcc.NewReader(view, tableID, x.w.State())
	result, err := r.Query(&history.Txn{Then: []history.Op{{Range: &q}}})
	x.check(err)
	x.check(r.Close())
	return result.Results[0].Count, visited
}

func TestPastRangeCostsTheLesserOfEarlierHeadsAndLaterEvents(t *testing.T) {
	span := history.Span{From: "lock/", To: "lock0"}
	for _, c := range []struct{ earlier, later, most int }{
		{earlier: 5000, later: 0, most: 10},
		{earlier: 5000, later: 200, most: 450},
		{earlier: 200, later: 5000, most: 450},
		{earlier: 1, later: 5000, most: 30},
	} {
		t.Run(fmt.Sprint(c.earlier, "+", c.later), func(t *testing.T) {
			x := newTable(t)
			x.putEach("lock/", c.earlier)
			x.must(txn(remove(span)))
			revision := x.must(txn(put("lock/a", 1, 0), put("lock/z", 1, 0))).Revision
			x.putEach("other/", c.later)
			x.must(txn(remove(history.Key("lock/z"))))
			rows, visited := x.costOf(history.Range{Span: span, Revision: revision})
			if rows != 2 || visited > c.most {
				t.Errorf("got %d rows from %d keys, want 2 from at most %d", rows, visited, c.most)
			}
		})
	}
}

// Otherwise a list in pages would take quadratic time.
func TestPageOfAPastRevisionVisitsOnlyThePastOfItsOwnRows(t *testing.T) {
	x := newTable(t)
	x.putEach("row/", 1000)
	x.putEach("row/", 1000)
	revision := x.w.State().Revision
	x.putEach("other/", 2000)

	rows, visited := x.costOf(history.Range{Span: history.Prefix("row/"), Revision: revision, Limit: 10, Page: true})
	if rows != 10 || visited > 100 {
		t.Errorf("got %d rows from %d keys, want 10 from at most 100", rows, visited)
	}
}

// The distance of a revision decides at which row a read turns from the past heads to the events.
func TestPastRangeIsTheSameAtEveryDistance(t *testing.T) {
	x := newTable(t)
	x.fill(100, 1, 0)
	span := history.Span{From: keyOf(10), To: keyOf(90)}
	random := rand.New(rand.NewPCG(tier.Seed(t), 2))
	want := map[int64][]history.Row{}
	for range 600 {
		key := keyOf(random.IntN(100)) + []string{"", "\x00"}[random.IntN(2)]
		op := put(key, random.IntN(300), 0)
		if random.IntN(3) == 0 {
			op = remove(history.Key(key))
		}
		revision := x.must(txn(op)).Revision
		current, err := x.query(history.Range{Span: span})
		x.check(err)
		want[revision] = current.Rows
	}
	for revision, rows := range want {
		past, err := x.query(history.Range{Span: span, Revision: revision})
		x.check(err)
		if !reflect.DeepEqual(past.Rows, rows) {
			t.Fatalf("revision %d: the %d rows differ from the %d that it had", revision, len(past.Rows), len(rows))
		}
	}
}
