//go:build unix

package backup_test

import (
	"fmt"
	"math/rand/v2"
	"strings"
	"testing"
	"time"

	"tidal/cmd/tidal/e2e/tier"
	"tidal/node/api"
)

// fill writes rows that do not compress.
func (w *world) fill(table string, mebibytes int) {
	random := rand.NewChaCha8([32]byte{byte(len(w.model.past))})
	value := make([]byte, 512<<10)
	for i := range 2 * mebibytes {
		_, _ = random.Read(value)
		w.put(table, fmt.Sprint("large", i), string(value))
	}
}

// cost returns the reads of tables and the stored bytes during f.
func (w *world) cost(f func()) (reads, written int) {
	w.locked(func() { w.reads = 0 })
	w.store.locked(func() { w.store.written = 0 })
	f()
	w.locked(func() { reads = w.reads })
	w.store.locked(func() { written = w.store.written })
	return reads, written
}

func TestUnchangedTablesAreNotRead(t *testing.T) {
	tier.SkipBelow(t, tier.Smoke)
	t.Parallel()
	inWorld(t, 3, func(w *world) {
		w.create("plain", api.TableSettings{})
		w.create("history", api.TableSettings{History: "manual"})
		w.archive()
		w.put("plain", "k", "v")
		w.put("history", "k", "v")
		w.pass(3 * time.Minute) // the replicas of a new table are compared through its log
		// The cluster's own entries move a log at times that it draws. A read of each table in each round would make 36.
		if reads, _ := w.cost(func() { w.pass(3 * time.Minute) }); reads > 4 {
			w.Errorf("%d reads", reads)
		}
		if age := time.Since(w.status().Stored); age > 70*time.Second {
			w.Errorf("the archive is %s old", age)
		}
	})
}

func TestBusyTableOfTenMebibytesIsAtMostAMinuteBehindAndCostsOnlyItsChanges(t *testing.T) {
	tier.SkipBelow(t, tier.Smoke)
	t.Parallel()
	inWorld(t, 1, func(w *world) {
		w.create("plain", api.TableSettings{})
		w.fill("plain", 10)
		w.archive()
		reads, written := w.cost(func() {
			for i := range 30 {
				w.put("plain", "k", fmt.Sprint(i))
				w.pass(3 * time.Second)
				if s := w.status(); s.Fault != "" || time.Since(s.Stored) > time.Minute {
					w.Fatalf("%+v", s.Verdict)
				}
			}
		})
		if reads > 5 || written > 20<<10 {
			w.Errorf("%d reads have stored %d bytes", reads, written)
		}
		w.stopArchiver(true)
		got, err := w.restore(w.store, time.Time{})
		w.check(err)
		if len(got.Stale()) > 0 || !w.model.had("plain", got.items["plain"], time.Now().Add(-time.Minute), time.Now()) {
			w.Errorf("%v, %v", got.items, got.Stale())
		}
	})
}

func TestLargeTableIsPacedIsNamedAndDelaysNoSmallOne(t *testing.T) {
	tier.SkipBelow(t, tier.Smoke)
	t.Parallel()
	inWorld(t, 1, func(w *world) {
		w.options.Rate = 256 << 10 // a scan takes 70 s
		w.create("large", api.TableSettings{})
		w.create("small", api.TableSettings{})
		w.fill("large", 13)
		w.archive()
		w.put("large", "k", "first")
		first := w.model.items()["large"]
		w.pass(15 * time.Second)
		w.put("large", "k", "second")
		w.put("small", "k", "v")
		w.pass(15 * time.Second)
		got, err := w.restore(w.store, time.Time{})
		w.check(err)
		if got.items["small"] != "map[k:v]" || len(got.Stale()) > 0 {
			w.Errorf("during the scan: %v, %v", got.items["small"], got.Stale())
		}

		w.pass(4 * time.Minute)
		got, err = w.restore(w.store, time.Time{})
		w.check(err)
		s := w.status()
		if got.items["large"] != first || len(got.Stale()) != 1 || s.Table != "large" || !strings.Contains(s.Cause, "paced") || !s.Stored.Equal(got.Tables[0].AsOf) || s.Verdict != w.archiver.Health().Verdict {
			w.Errorf("during the pause: %v, %+v, %+v", got.Stale(), s.Verdict, w.archiver.Health())
		}
		w.pass(2 * time.Minute)
		w.expectCurrent()
	})
}

// The changes fill more than one segment.
func TestStoppedArchiverStoresTablesThatHaveJustGrownOrAppeared(t *testing.T) {
	tier.SkipBelow(t, tier.Smoke)
	t.Parallel()
	inWorld(t, 1, func(w *world) {
		w.create("grown", api.TableSettings{})
		w.archive()
		w.fill("grown", 18)
		w.create("new", api.TableSettings{})
		w.put("new", "k", "v")
		w.stopArchiver(false)
		if got := w.expectCurrent(); len(got.Stale()) > 0 || !got.Closed {
			w.Errorf("%v, closed: %t", got.Stale(), got.Closed)
		}
	})
}

func TestChangesAmongManyRowsAreFound(t *testing.T) {
	t.Parallel()
	inWorld(t, 1, func(w *world) {
		key := func(i int) string { return fmt.Sprintf("%0500d", i) } // the digest needs a file
		w.create("plain", api.TableSettings{})
		for i := range 100 {
			w.put("plain", key(2*i), "old")
		}
		w.archive()
		for _, i := range []int{0, 100, 102, 198} {
			w.remove("plain", key(i))
		}
		w.put("plain", key(51), "")
		w.put("plain", key(60), "new")
		w.pass(20 * time.Second)
		w.expectCurrent()
		for k := range w.model.tables["plain"] {
			w.remove("plain", k)
		}
		w.pass(20 * time.Second)
		w.expectCurrent()
	})
}

func TestStopDuringAScanStoresTheLastWritesOrSaysThatItHasNot(t *testing.T) {
	t.Parallel()
	for rate, stale := range map[int64]int{400 << 10: 0, 100 << 10: 1} { // a scan takes 3.5 s or 14 s
		inWorld(t, 1, func(w *world) {
			w.options.Rate = rate
			w.create("plain", api.TableSettings{})
			w.fill("plain", 1)
			w.archive()
			w.put("plain", "k", "before")
			w.pass(12 * time.Second)
			w.put("plain", "k", "last")
			w.stopArchiver(false)
			got, err := w.restore(w.store, time.Time{})
			w.check(err)
			if len(got.Stale()) != stale || strings.Contains(got.items["plain"], "last") != (stale == 0) {
				w.Errorf("%v, %v", got.items, got.Stale())
			}
		})
	}
}

func TestNewTableIsCopiedWhileAnotherCopyTakesLong(t *testing.T) {
	t.Parallel()
	inWorld(t, 1, func(w *world) {
		w.options.Rate = api.MinExportRate
		w.archive()
		w.create("slow", api.TableSettings{})
		w.fill("slow", 3)
		w.pass(15 * time.Second)
		w.create("new", api.TableSettings{})
		w.pass(15 * time.Second)
		got, err := w.restore(w.store, time.Time{})
		if err != nil || got.items["new"] == "" || len(got.Missing) != 1 {
			w.Errorf("%v, %v", got.items, err)
		}
	})
}
