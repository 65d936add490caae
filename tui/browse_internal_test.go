package tui

import (
	"context"
	"fmt"
	"iter"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"tidal/node/api"
	"tidal/node/client"
)

const hostile = "\x1b[2J\x1b]52;c;aGk=\x07\u202e\xff"

// fakeRows is a table of two pages, whose watch has more changes than the screen keeps.
type fakeRows struct {
	Source

	requests, watches atomic.Int64
}

func (r *fakeRows) Page(_ context.Context, _ string, o client.ScanOptions) (p client.Page, _ error) {
	r.requests.Add(1)
	p.Rows = []api.Row{{Key: o.Prefix + "after:" + o.After + hostile, Value: []byte("one\ntwo  " + hostile + strings.Repeat("\u0301", 1<<19))}}
	if o.After == "" {
		p.Next = "m"
	}
	return p, nil
}

func (r *fakeRows) Locks(context.Context, string) (api.LockList, error) {
	r.requests.Add(1)
	return api.LockList{Locks: []api.Lock{{Name: "quiet", Holder: api.HistoryRow{Lease: 7}}, {Name: "cron" + hostile, Waiters: 4, Holder: api.HistoryRow{Value: []byte(hostile)}}}}, nil
}

func (r *fakeRows) Watch(ctx context.Context, table string, _ client.WatchOptions) iter.Seq2[api.Revision, error] {
	return func(yield func(api.Revision, error) bool) {
		if table != "orders" {
			yield(api.Revision{}, &api.Error{Code: api.CodeNoHistory, Message: "no history", Hint: "turn it on"})
			return
		}
		r.watches.Add(1)
		defer r.watches.Add(-1)
		for i := range 3 * changesHeld {
			yield(api.Revision{Changes: []api.RowChange{{HistoryRow: api.HistoryRow{Key: fmt.Sprint("k", i, hostile)}, Deleted: i%2 == 1}}}, nil)
		}
		<-ctx.Done()
	}
}

// browsing has the tables of a fixed picture, and the content from a feed.
type browsing struct {
	*fixed

	feed *feed
}

func (b browsing) setFocus(to focus) { b.feed.setFocus(to) }

func (b browsing) snapshot(now time.Time) Picture {
	p := b.fixed.snapshot(now)
	p.content = b.feed.snapshot(now).content
	return p
}

func TestRowsChangesAndLocksAreShownEscapedAndReadOnlyWhileShown(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		src := &fakeRows{}
		f := newFeed(src, "prod", DefaultInterval)
		f.tasks.Go(func() { f.followFocus(t.Context()) })
		m := screenOf(t, browsing{healthyCluster(), f}, "none", false, 80, 24)
		const escaped = `\x1b[2J\x1b]5`
		for _, step := range []struct{ keys, shows string }{
			{"2 c", "1000000042       12    2.5k"},
			{"enter", "cron" + escaped},
			{"b", "after:" + escaped},
			{"enter", "\n  two  " + escaped},
			{"esc ]", "after:m"},
			{"]", "the last page"},
			{"/ p/ enter", "p/after:" + escaped},
			{"F", "▸ k1499" + escaped},
			{"enter", "deleted"},
			{"esc esc esc j F", "no history (no-history): turn it on"},
		} {
			m.press(strings.Fields(step.keys)...)
			synctest.Wait()
			m.settled()
			screen := m.View()
			check(t, step.keys, screen, 80, 24)
			if !strings.Contains(screen, step.shows) || strings.ContainsAny(screen, "\x1b\x07\u202e") {
				t.Fatalf("after %q, want %q and no control characters:\n%s", step.keys, step.shows, screen)
			}
			for _, size := range [][2]int{{20, 4}, {30, 7}, {160, 50}, {80, 24}} {
				m.w, m.h = size[0], size[1]
				m.syncCursors()
				check(t, step.keys, m.View(), m.w, m.h)
			}
		}
		m.press("b", "1")
		synctest.Wait()
		before := src.requests.Load()
		<-time.After(time.Minute)
		if more, watches := src.requests.Load()-before, src.watches.Load(); more != 0 || watches != 0 {
			t.Errorf("the list of nodes makes %d requests, and holds %d watches", more, watches)
		}
	})
}

var _ rowSource = (*client.Client)(nil)
