//nolint:thelper // the closures are the tests' bodies
package watch

import (
	"strconv"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"tidal/node/internal/format/history"
	"tidal/node/kit/sleep"
)

// backlogPolls is the number of polls that read the history of withBacklog once.
const backlogPolls = 100

// withBacklog gives an owner a history of the key busy, and of the key last in its last revision.
func withBacklog(o *fakeOwner) *fakeOwner {
	o.page, o.delay = 10, 10*time.Millisecond
	for range backlogPolls*o.page - 1 {
		o.write([]byte("v"), "busy")
	}
	o.write([]byte("v"), "last")
	return o
}

// drain reads a stream up to a revision, and returns the number of its events.
func drain(t *testing.T, s *Stream, revision int64) (events int) {
	for {
		n, err := s.Next(t.Context())
		events += len(n.Events)
		if err != nil || n.Header.Revision >= revision {
			return events
		}
	}
}

func TestWatchesThatResumeALittleApartShareTheScan(t *testing.T) {
	t.Parallel()
	for _, key := range []string{"last", "busy"} {
		synctest.Test(t, func(t *testing.T) {
			o := withBacklog(newOwner())
			h := NewHub(o.poll)
			h.cache.limit = 10_000
			openWith(t, h, Options{}, Watch{Span: history.Key(key), Start: 2}) // its client does not read
			var clients sync.WaitGroup
			for i := range int64(200) {
				w := Watch{Span: history.Key(key), Start: 2 + i*37%500}
				s := openWith(t, h, Options{}, w)
				clients.Go(func() {
					want := map[string]int64{"last": 1, "busy": o.revision - w.Start}[key]
					if got := drain(t, s, o.revision-1); int64(got) != want {
						t.Errorf("%+v got %d events, want %d", w, got, want)
					}
				})
				sleep.For(t.Context(), time.Millisecond)
			}
			clients.Wait()
			if reads := o.count(&o.reads); reads > 5*backlogPolls/2 {
				t.Errorf("200 watches of %s took %d polls, and one takes %d", key, reads, backlogPolls)
			}
		})
	}
}

func TestShortBacklogDoesNotWaitForLongOnes(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		all := newOwners(3 * historyReads)
		for _, o := range all {
			withBacklog(o)
		}
		h, o := NewHub(all.poll), all["0"]
		for name := range all {
			s := openWith(t, h, Options{Table: name}, Watch{Span: history.Key("last"), Start: 2})
			s.step(t.Context())
		}
		s := openWith(t, h, Options{Table: "0"}, Watch{Span: history.Key("last"), Start: o.revision})
		expect(t, s, Events, o.revision)
		for name, other := range all {
			if reads := other.count(&other.reads); reads > 5 {
				t.Errorf("the event came after %d polls of table %s", reads, name)
			}
		}
	})
}

func TestTablesWithoutOwnersHoldNoSlots(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		all := newOwners(1 + 2*historyReads)
		for _, o := range all {
			o.write([]byte("v"), "a")
		}
		h := NewHub(all.poll)
		for i := 1; i < len(all); i++ {
			name := strconv.Itoa(i)
			s := openWith(t, h, Options{Table: name}, Watch{Span: history.Key("a"), Start: 2})
			all[name].change(func() { all[name].gone = true })
			s.step(t.Context())
		}
		// At first the polls hold their slots for a moment. Once they have failed, they take none.
		for _, limit := range []time.Duration{2 * slotTime, 0} {
			synctest.Wait()
			begun := time.Now()
			s := openWith(t, h, Options{Table: "0"}, Watch{Span: history.Key("a"), Start: 2})
			expect(t, s, Events, 2)
			if took := time.Since(begun); took > limit {
				t.Errorf("the event came after %v, want at most %v", took, limit)
			}
			s.Close()
			sleep.For(t.Context(), 8*time.Second+2*retryPause-time.Since(begun))
		}
	})
}
