package watch

import (
	"context"
	"slices"
	"testing"
	"testing/synctest"

	"tidal/node/api"
	"tidal/node/internal/format/history"
	"tidal/node/kit/looking"
)

func TestLagCountsOnlyWatchesWithUndeliveredEvents(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		owner := newOwner()
		h := NewHub(owner.poll)
		s := open(t, h, Options{})
		check := func(when string, wantLag int64) {
			synctest.Wait()
			var watches, lag int64
			h.Loads(func(_ api.TableID, n, behind int64) { watches, lag = n, behind })
			if watches != 2 || lag != wantLag {
				t.Errorf("%s: %d watches with lag %d, want 2 with %d", when, watches, lag, wantLag)
			}
		}
		drain := func() {
			for more := true; more; {
				_, more = next(t, s)
			}
		}
		must(t, s.Add(t.Context(), 1, Watch{Span: history.Key("a")}))
		must(t, s.Add(t.Context(), 2, Watch{Span: history.Span{From: "x"}}))
		drain()
		owner.write(nil, "b")
		check("after a write of another key", 0)
		for range 3 {
			owner.write(nil, "a")
		}
		check("while the client does not read", 3)
		drain()
		check("after it has read", 0)
	})
}

func TestBothFeedsOfATableAreReportedAsOne(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h := NewHub(newOwner().poll)
		for _, ctx := range []context.Context{t.Context(), looking.Mark(t.Context())} {
			s := open(t, h, Options{})
			must(t, s.Add(ctx, 1, Watch{Span: history.Key("a")}))
			_, err := s.Next(ctx)
			must(t, err)
		}
		if feeds := len(h.allFeeds()); feeds != 2 {
			t.Fatalf("the table has %d feeds, want 2", feeds)
		}

		var reported []int64
		h.Loads(func(_ api.TableID, watches, _ int64) { reported = append(reported, watches) })
		if !slices.Equal(reported, []int64{2}) {
			t.Errorf("the table's watches are reported as %v", reported)
		}
		if loads := h.ClientLoads(); len(loads) != 1 || loads[0].Watches != 2 {
			t.Errorf("the client's watches are reported as %+v", loads)
		}
	})
}
