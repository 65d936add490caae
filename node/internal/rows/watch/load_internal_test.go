package watch

import (
	"testing"
	"testing/synctest"

	"tidal/node/api"
	"tidal/node/internal/format/history"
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
