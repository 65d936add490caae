package requests

import (
	"encoding/json"
	"log/slog"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/cockroachdb/pebble/v2/vfs/errorfs"
	"github.com/google/go-cmp/cmp"

	"tidal/node/api"
	"tidal/node/internal/disk/store"
	"tidal/node/internal/rows/kv"
)

func TestRequestsAreCountedInTotalAndRecently(t *testing.T) {
	var q Counter
	now := time.Unix(1_000_000, 0)
	row := func(took time.Duration, code api.Code) { q.count(kv.Outcome{Code: code, Took: took}, now) }
	row(time.Millisecond, "")
	row(time.Second, api.CodeNoOwner)
	row(time.Millisecond, api.CodeStaleOwner)
	q.count(kv.Outcome{Code: api.CodeOutcomeUnknown, Cut: true}, now)
	row(time.Millisecond, api.CodePreconditionFailed)
	total, recent := q.counts(now)
	if diff := cmp.Diff(total, recent); diff != "" {
		t.Errorf("just now: %s", diff)
	}
	want := map[api.Code]uint64{api.CodeNoOwner: 1, api.CodeStaleOwner: 1, codeCut: 1}
	if diff := cmp.Diff(want, total.Refused); diff != "" || total.Answered != 5 || total.LongestMicros != 1_000_000 {
		t.Errorf("%+v", total)
	}
	now = now.Add(40 * time.Second)
	row(2*time.Millisecond, "")
	now = now.Add(30 * time.Second)
	_, recent = q.counts(now)
	if recent.Answered != 1 || recent.LongestMicros != 2000 {
		t.Errorf("after more than a minute, recent is %+v", recent)
	}
	now = now.Add(time.Hour)
	total, recent = q.counts(now)
	if recent.Answered != 0 || total.Answered != 6 {
		t.Errorf("after an hour: %+v, recent %+v", total, recent)
	}
}

// Answered includes the refusals, so a report would otherwise show more refusals than requests.
func TestAbandonedConnectionsCountAsAnsweredAndRefused(t *testing.T) {
	q := New(api.Incarnation{Node: "a", Start: 1}, t.TempDir(), slog.New(slog.DiscardHandler))
	q.Load(func() (abandoned, dropped uint64) { return 3, 2 })
	q.Count(kv.Outcome{Took: time.Millisecond})

	for range 2 { // A report must not change the next one.
		total := q.Report().Total
		if total.Answered != 4 || total.Refused[codeAbandoned] != 3 || total.RefusedSum() != 3 || total.Dropped != 2 {
			t.Errorf("after 1 request, 3 abandoned and 2 dropped connections: %+v", total)
		}
	}
}

// Only the directly following run shows the saved counts.
func TestOnlyNextRunShowsSavedCounts(t *testing.T) {
	disk := vfs.NewMem()
	own := api.Incarnation{Node: "a", Start: 7, Suffix: 1}
	now := time.Unix(1_000_000, 0)
	if before, err := readCounts(disk, "f", own, now); before != nil || err != nil {
		t.Errorf("with no file: %+v, %v", before, err)
	}
	left := savedCounts{
		Incarnation: api.Incarnation{Node: "a", Start: 6, Suffix: 9}, Shut: now.UnixMilli() - 120,
		Total: api.RequestCounts{Answered: 3, LongestMicros: 5, Refused: map[api.Code]uint64{api.CodeTooMany: 1}},
	}
	if err := writeCounts(disk, "f", &left); err != nil {
		t.Fatal(err)
	}
	before, err := readCounts(disk, "f", own, now)
	if want := (&api.RequestsBefore{Incarnation: left.Incarnation, Total: left.Total, ShutMillis: 120}); err != nil || !cmp.Equal(before, want) {
		t.Errorf("%+v, %v", before, err)
	}
	own.Start++
	if before, err = readCounts(disk, "f", own, now); before != nil || err != nil {
		t.Errorf("two runs later: %+v, %v", before, err)
	}
}

// A truncated file is rejected at any length.
func TestTruncatedCountsFileIsRejected(t *testing.T) {
	disk := vfs.NewMem()
	own := api.Incarnation{Node: "a", Start: 7, Suffix: 1}
	left := savedCounts{Incarnation: api.Incarnation{Node: "a", Start: 6, Suffix: 9}, Shut: 1_000_000, Total: api.RequestCounts{Answered: 31}}
	whole, err := json.Marshal(&left)
	if err != nil {
		t.Fatal(err)
	}
	for n := range whole {
		if err := store.WriteFile(disk, "f", whole[:n]); err != nil {
			t.Fatal(err)
		}
		if before, err := readCounts(disk, "f", own, time.Unix(1_000_000, 0)); before != nil || err == nil {
			t.Errorf("of %s: %+v, %v", whole[:n], before, err)
		}
	}
}

// The file is replaced atomically.
func TestCountsAreWholeAfterACrash(t *testing.T) {
	own := api.Incarnation{Node: "a", Start: 8}
	old := savedCounts{Incarnation: api.Incarnation{Node: "a", Start: 6}}
	left := savedCounts{Incarnation: api.Incarnation{Node: "a", Start: 7}, Total: api.RequestCounts{Answered: 31}}
	for at, done := 0, false; !done; at++ {
		disk := vfs.NewCrashableMem()
		if err := writeCounts(disk, "f", &old); err != nil {
			t.Fatal(err)
		}
		var cut *vfs.MemFS
		ops := 0
		err := writeCounts(errorfs.Wrap(disk, errorfs.InjectorFunc(func(errorfs.Op) error {
			if ops == at {
				cut = disk.CrashClone(vfs.CrashCloneCfg{})
			}
			ops++
			return nil
		})), "f", &left)
		if err != nil {
			t.Fatal(err)
		}
		done = cut == nil
		if done {
			cut = disk.CrashClone(vfs.CrashCloneCfg{})
		}
		before, err := readCounts(cut, "f", own, time.Now())
		if err != nil || (done && (before == nil || before.Total.Answered != 31)) {
			t.Errorf("power cut before operation %d of %d: %+v, %v", at, ops, before, err)
		}
	}
}
