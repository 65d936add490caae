package export

import (
	"context"
	"fmt"
	"iter"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"tidal/node/api"
	"tidal/node/internal/format/wire"
)

// threeParts is a snapshot that counts how many are open.
type threeParts struct{ open *atomic.Int64 }

func (s threeParts) Rows(context.Context) iter.Seq2[api.Change, error] {
	return func(yield func(api.Change, error) bool) {
		for i := 0; i < 5 && yield(api.Change{Key: fmt.Sprint(i), Value: make([]byte, partBytes/2)}, nil); i++ {
		}
	}
}

func (threeParts) Terms() []api.LeaseTerm { return nil }

func (s threeParts) Close(context.Context) { s.open.Add(-1) }

func TestEveryCursorIsReleased(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ex, open := New(Options{Node: "a"}), new(atomic.Int64)
		running, stop := context.WithCancel(t.Context())
		go ex.Run(running)
		begin := func() *relayed {
			open.Add(1)
			r := &relayed{ask: func(ctx context.Context, _ string, _ wire.Method, b []byte) ([]byte, error) { return ex.Answer(ctx, b) }}
			if first, err := ex.nextPart(t.Context(), newCursor(t.Context(), threeParts{open}, moment{index: 7})); err == nil {
				r.part, _ = wire.DecodeExportPart(first)
			}
			return r
		}
		read := func(r *relayed) (keys string) {
			for row, err := range r.Rows(t.Context()) {
				if err != nil {
					return keys + " and an error"
				}
				keys += row.Key
			}
			return keys
		}
		expect := func(when string, want int64) {
			t.Helper()
			synctest.Wait()
			if open.Load() != want {
				t.Errorf("%s: %d snapshots are open, want %d", when, open.Load(), want)
			}
		}
		if got := read(begin()); got != "01234" {
			t.Errorf("an export has the rows %s", got)
		}
		expect("after the last part", 0)
		begin().Close(t.Context())
		expect("after Close", 0)
		var abandoned *relayed
		for range maxCursors + 1 {
			abandoned = begin()
		}
		expect("beyond the limit", maxCursors)
		<-time.After(2 * cursorLife)
		expect("after a long pause", 0)
		if got := read(abandoned); got != "01 and an error" {
			t.Errorf("an expired export has the rows %s", got)
		}
		begin()
		stop()
		expect("after the stop", 0)
		begin()
		expect("after a call that the stop overtook", 0)
	})
}

func TestCursorsOfOneClientDisplaceNoneOfAnother(t *testing.T) {
	var all cursors
	backup, _ := all.keep(&cursor{client: "backup"})
	for range 10 * maxCursors {
		all.keep(&cursor{client: "noisy"})
	}
	if all.take(backup) == nil {
		t.Error("the backup has lost its cursor")
	}
}
