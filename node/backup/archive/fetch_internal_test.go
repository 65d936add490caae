//go:build unix

package archive

import (
	"context"
	"crypto/rand"
	"io"
	"runtime/metrics"
	"slices"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"tidal/cmd/tidal/e2e/tier"
	"tidal/node/api"
	"tidal/node/backup/bucket"
	"tidal/node/kit/sleep"
)

const roundTrip = 20 * time.Millisecond

// farStore answers after a round trip.
type farStore struct {
	bucket.Store

	gets atomic.Int64
}

func (f *farStore) Get(ctx context.Context, name string) (io.ReadCloser, error) {
	f.gets.Add(1)
	sleep.For(ctx, roundTrip)
	return f.Store.Get(ctx, name)
}

func (f *farStore) List(ctx context.Context, folder string) ([]bucket.Entry, error) {
	entries, err := f.Store.List(ctx, folder)
	sleep.For(ctx, roundTrip*time.Duration(1+len(entries)/listPage))
	return entries, err
}

func TestFetcherIsAheadByABoundedNumberOfObjectsAndBytes(t *testing.T) {
	t.Parallel()
	for size, want := range map[int64]int64{1: fetchers, partBytes: 2, 3 * partBytes: 1} {
		synctest.Test(t, func(t *testing.T) {
			empty, _ := bucket.Open(t.TempDir(), bucket.Options{})
			store := &farStore{Store: empty}
			f := &fetcher{run: &storedRun{folder: folder{store: store}, sizes: map[string]int64{"x": size}}, waiting: slices.Repeat([]string{"x"}, 100)}
			defer f.stop()
			for used := range int64(3) {
				_, err := f.next(t.Context())
				synctest.Wait()
				if ahead := store.gets.Load() - used; ahead != want || !isDamage(err) {
					t.Errorf("%d objects of %d bytes are ahead: %v", ahead, size, err)
				}
			}
		})
	}
}

func TestDayOfSegmentsIsRestoredInATenthOfItsRoundTrips(t *testing.T) {
	tier.SkipBelow(t, tier.Release)
	const segments = 8640
	s := newSite(t)
	s.create("h", "1h")
	version := s.put("h", "k", "base")
	r := s.begin()
	for range segments {
		name := segmentName{number: r.chain.last.number + 1, time: r.clock.now(), extension: r.chain.last.extension}
		w, err := newSegmentWriter(header{Run: r.name, Number: name.number, Time: name.time, Previous: r.chain.previous}, s.archiver.o.Recipients)
		s.check(err)
		version.Index++
		value := make([]byte, 16<<10)
		_, _ = rand.Read(value)
		written := api.LogRevision{Version: version, Time: name.time, Changes: []api.LogChange{{Key: version.String(), Value: value, Created: version, Writes: 1}}}
		(&changeWriter{w: w, highest: &r.tables.highest, clock: r.clock}).add(r.tables.byID[version.Table], []api.LogRevision{written}, int64(version.Index))
		s.check(r.chain.finishSegment(t.Context(), name, w))
	}

	var calls int
	var peaks [2]uint64 // of the heap, in each half of the day
	o := s.readOptions()
	o.Progress = func(string, int64, int64) {
		live := []metrics.Sample{{Name: "/gc/heap/live:bytes"}}
		metrics.Read(live)
		half := min(2*calls/segments, 1)
		peaks[half] = max(peaks[half], live[0].Value.Uint64())
		calls++
	}
	began := time.Now()
	a, err := Open(t.Context(), &farStore{Store: s.archiver.o.Store}, OpenOptions{Now: began})
	s.check(err)
	snapshot, err := a.Prepare(t.Context(), Target{}, o)
	s.check(err)
	defer snapshot.Close()
	tier.Goal(t, "a day's segments", time.Since(began), segments*roundTrip/10)
	tier.Figuref(t, "the most live heap, with the node: %d MiB in the first half, and %d MiB in the second", peaks[0]>>20, peaks[1]>>20)
	if snapshot.Tables[0].EstimatedRows != segments+1 || peaks[1] > peaks[0]+aheadBytes {
		t.Errorf("%d rows, and the peaks %v", snapshot.Tables[0].EstimatedRows, peaks)
	}
}
