package owner

import (
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"tidal/node/api"
	"tidal/node/internal/disk/store"
	"tidal/node/internal/format/wire"
	"tidal/node/internal/state/table"
)

// The p99 covers the recent windows, with a precision of 12 %.
func TestLatencyIsP99OfRecentWindows(t *testing.T) {
	random := rand.New(rand.NewPCG(1, 2))
	for _, scale := range []time.Duration{100 * time.Microsecond, 3 * time.Millisecond, time.Second} {
		l := &histogram{}
		var all []time.Duration
		for range 5000 {
			d := time.Duration(random.ExpFloat64() * float64(scale))
			all = append(all, d)
			l.add(int64(len(all)/2500), d)
		}
		slices.Sort(all)
		want, got := all[len(all)*99/100], l.p99(1)
		if got < want*98/100 || got > want*115/100 {
			t.Errorf("around %v: %v, want %v", scale, got, want)
		}
		l.add(2, time.Hour)
		if got := l.p99(3); got != bucketEnd(numBuckets-1) {
			t.Errorf("writes older than two windows are counted: %v", got)
		}
		if got := l.p99(9); got != 0 {
			t.Errorf("long after the last write: %v", got)
		}
	}
}

func TestLatencyFallsIntoItsBucket(t *testing.T) {
	for us := int64(1); us < 40_000_000; us += 1 + us/50 {
		d := time.Duration(us) * time.Microsecond
		b := bucketOf(d)
		if end := bucketEnd(b); b < numBuckets-1 && (end <= d || (us >= 64 && end > d*113/100)) {
			t.Fatalf("%v is in bucket %d, which ends at %v", d, b, end)
		}
	}
}

// The number of histograms is limited, and idle tables give theirs up.
func TestLatencyHistogramsAreBounded(t *testing.T) {
	db, err := store.Open("db", store.Options{FS: vfs.NewMem()})
	if err != nil {
		t.Fatal(err)
	}
	defer db.Close()
	x := New(Options{Node: "a", DB: db})
	for i := range 2 * maxHistograms {
		r := &replica{info: wire.Table{ID: api.TableID(i + 1)}}
		x.mu.open[r.info.ID] = r
	}
	begun := x.created
	counted := func() (n int) {
		x.Positions(func(p Position) {
			if p.WriteP99 > 0 {
				n++
			}
		})
		return n
	}
	for _, r := range x.ordered() {
		x.recordWrite(r, begun)
	}
	if n := counted(); n != maxHistograms || x.histograms.Load() != maxHistograms {
		t.Errorf("%d tables are counted, %d held", n, x.histograms.Load())
	}
	x.created = x.created.Add(-3 * latencySpan) // advance by three windows
	last := x.ordered()[2*maxHistograms-1]
	x.recordWrite(last, begun)
	if n := counted(); n != 1 || x.histograms.Load() != 1 {
		t.Errorf("after an idle period %d tables are counted, and %d have a histogram", n, x.histograms.Load())
	}
	last.table.Store(&table.Machine{})
	x.forget(last.info.ID)
	if x.histograms.Load() != 0 {
		t.Error("a dropped replica keeps its histogram")
	}
}
