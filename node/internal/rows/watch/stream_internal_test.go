//nolint:thelper // the closures are the tests' bodies
package watch

import (
	"context"
	"errors"
	"io"
	"runtime/debug"
	"slices"
	"strconv"
	"testing"
	"testing/synctest"
	"time"

	"tidal/node/api"
	"tidal/node/internal/format/history"
	"tidal/node/internal/sys/quota"
)

// watching runs f in virtual time, with a stream that has watch 1 of the key a.
func watching(t *testing.T, o Options, f func(t *testing.T, owner *fakeOwner, h *Hub, s *Stream)) {
	t.Helper()
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		owner := newOwner()
		h := NewHub(owner.poll)
		s := open(t, h, o)
		must(t, s.Add(t.Context(), 1, Watch{Span: history.Key("a"), Progress: true}))
		expect(t, s, Created, 1)
		f(t, owner, h, s)
	})
}

func TestSlowClientHoldsNoEventsAndDelaysNobody(t *testing.T) {
	watching(t, Options{}, func(t *testing.T, o *fakeOwner, h *Hub, slow *Stream) {
		fast := open(t, h, Options{})
		must(t, fast.Add(t.Context(), 1, Watch{Span: history.Key("a")}))
		expect(t, fast, Created, 1)
		value, begun := make([]byte, 256<<10), time.Now()
		o.change(func() { o.page = 2 })
		for range 200 {
			expect(t, fast, Events, o.write(value, "a"))
		}
		if held := slow.feed.ring.bytes; held > feedBytes || o.reads != 0 || time.Since(begun) != 0 {
			t.Errorf("the feed holds %d bytes, after %d reads of history and %v", held, o.reads, time.Since(begun))
		}
		for revision := int64(1); revision < o.revision; {
			n, _ := next(t, slow)
			if size := sizeOf(n.Events); size > 2*noticeBytes || n.Events[0].Row.Modified != revision+1 {
				t.Fatalf("after revision %d: %d bytes from revision %d", revision, size, n.Events[0].Row.Modified)
			}
			revision = n.Header.Revision
		}
	})
}

func TestQuietWatchSurvivesCompactionWithoutReadingHistory(t *testing.T) {
	watching(t, Options{}, func(t *testing.T, o *fakeOwner, _ *Hub, s *Stream) {
		for range 20 {
			o.write(make([]byte, 1<<20), "other")
			synctest.Wait()
		}
		o.change(func() { o.floor, o.trimmed = o.revision, o.revision })
		expect(t, s, Events, o.write([]byte("v"), "a"))
		if o.reads != 0 {
			t.Errorf("%d reads of history", o.reads)
		}
	})
}

func TestWatchBelowTheFloorIsCreatedAndCompacted(t *testing.T) {
	watching(t, Options{}, func(t *testing.T, o *fakeOwner, h *Hub, s *Stream) {
		o.write([]byte("v"), "b")
		o.write([]byte("v"), "b")
		o.change(func() { o.floor = 3 })
		synctest.Wait()
		must(t, s.Add(t.Context(), 2, Watch{Span: history.Key("b"), Start: 2}))
		expect(t, s, Created, 3)
		if n := expect(t, s, Compacted, 3); n.Floor != 3 || n.Watch != 2 || h.Watches() != 1 {
			t.Errorf("%+v, with %d watches left", n, h.Watches())
		}
		must(t, s.Add(t.Context(), 2, Watch{Span: history.Key("b"), Start: 3}))
		expect(t, s, Created, 3)
		expect(t, s, Events, 3)
	})
}

func TestWatchIsCompactedWhenItsNodeMissedTrimmedEvents(t *testing.T) {
	watching(t, Options{}, func(t *testing.T, o *fakeOwner, _ *Hub, s *Stream) {
		o.change(func() { o.held = true })
		o.write([]byte("v"), "a")
		o.write([]byte("v"), "b")
		o.change(func() { o.floor, o.trimmed, o.held = 3, 3, false })
		if n := expect(t, s, Compacted, 3); n.Floor != 3 {
			t.Errorf("%+v", n)
		}
	})
}

func TestPeriodicProgressGoesToIdleWatchesThatAsked(t *testing.T) {
	watching(t, Options{Interval: 5 * time.Second}, func(t *testing.T, o *fakeOwner, _ *Hub, s *Stream) {
		must(t, s.Add(t.Context(), 2, Watch{Span: history.Key("b")}))
		expect(t, s, Created, 1)
		begun := time.Now()
		expect(t, s, Events, o.write([]byte("v"), "a"))
		if n := expect(t, s, Progress, o.write([]byte("v"), "other")); n.Watch != 1 || time.Since(begun) != 10*time.Second {
			t.Errorf("%+v after %v", n, time.Since(begun))
		}
	})
}

func TestFinishSendsEventsAndProgressBeforeTheEnd(t *testing.T) {
	watching(t, Options{}, func(t *testing.T, o *fakeOwner, _ *Hub, s *Stream) {
		o.write([]byte("v"), "a")
		o.write([]byte("v"), "other")
		synctest.Wait()
		s.Finish()
		expect(t, s, Events, 3)
		expect(t, s, Progress, 3)
		if _, err := s.Next(t.Context()); !errors.Is(err, io.EOF) {
			t.Error(err)
		}
	})
}

func TestFinishSendsUnaskedProgressOnlyToAWatchThatCouldNotResume(t *testing.T) {
	watching(t, Options{}, func(t *testing.T, o *fakeOwner, h *Hub, _ *Stream) {
		s := open(t, h, Options{})
		for id, key := range []string{"idle", "busy"} {
			must(t, s.Add(t.Context(), ID(id), Watch{Span: history.Key(key)}))
			expect(t, s, Created, 1)
		}
		expect(t, s, Events, o.write([]byte("v"), "busy"))
		o.change(func() { o.floor = o.revision })
		o.write([]byte("v"), "other")
		synctest.Wait()
		s.Finish()
		if n := expect(t, s, Progress, 3); n.Watch != 0 {
			t.Errorf("watch %d got progress", n.Watch)
		}
		if n, err := s.Next(t.Context()); !errors.Is(err, io.EOF) {
			t.Error(n, err)
		}
	})
}

func TestOnlyStreamsThatRequireAnOwnerEndWithoutOne(t *testing.T) {
	watching(t, Options{RequireOwner: true}, func(t *testing.T, o *fakeOwner, h *Hub, s *Stream) {
		patient := open(t, h, Options{})
		must(t, patient.Add(t.Context(), 1, Watch{Span: history.Key("a")}))
		expect(t, patient, Created, 1)
		o.change(func() { o.err = noOwner() })
		if _, err := s.Next(t.Context()); api.CodeOf(err) != api.CodeNoOwner {
			t.Error(err)
		}
		o.change(func() { o.err = nil })
		expect(t, patient, Events, o.write([]byte("v"), "a"))
	})
}

func TestQuietStreamConfirmsNothingAndEndsSoonWithoutAnOwner(t *testing.T) {
	watching(t, Options{RequireOwner: true}, func(t *testing.T, o *fakeOwner, _ *Hub, s *Stream) {
		before := o.count(&o.confirms)
		next(t, s)
		if n := o.count(&o.confirms) - before; n != 0 {
			t.Errorf("%d confirmations in a quiet minute", n)
		}
		o.change(func() { o.gone = true })
		begun := time.Now()
		if _, err := s.Next(t.Context()); api.CodeOf(err) != api.CodeNoOwner || time.Since(begun) > 8*time.Second {
			t.Errorf("%v after %v", err, time.Since(begun))
		}
	})
}

func TestFeedFetchesPreviousRowsOnlyWhileAWatchWantsThem(t *testing.T) {
	watching(t, Options{}, func(t *testing.T, o *fakeOwner, h *Hub, s *Stream) {
		expect(t, s, Events, o.write([]byte("1"), "a"))
		expect(t, s, Events, o.write([]byte("2"), "a"))
		if n := o.count(&o.previous); n != 0 {
			t.Errorf("%d previous rows were fetched", n)
		}
		wanting := openWith(t, h, Options{}, Watch{Span: history.Key("a"), Previous: true})
		expect(t, wanting, Events, o.write([]byte("3"), "a")) // the poll for it had begun
		reads := o.count(&o.reads)
		n := expect(t, wanting, Events, o.write([]byte("4"), "a"))
		if n.Events[0].Previous == nil || o.count(&o.reads) != reads {
			t.Errorf("%+v, after %d more reads", n, o.reads-reads)
		}
	})
}

func TestFloodOfOrdersDoesNotStarveEvents(t *testing.T) {
	watching(t, Options{}, func(t *testing.T, o *fakeOwner, _ *Hub, s *Stream) {
		o.write([]byte("v"), "a")
		synctest.Wait()
		for id := range ID(queuedOrders) {
			must(t, s.Add(t.Context(), 2+id, Watch{Span: history.Key("b")}))
		}
		first, _ := next(t, s)
		second, _ := next(t, s)
		if first.Kind != Events && second.Kind != Events {
			t.Errorf("got %+v and %+v", first, second)
		}
	})
}

func TestDroppedTableEndsItsStreams(t *testing.T) {
	watching(t, Options{}, func(t *testing.T, o *fakeOwner, h *Hub, s *Stream) {
		o.change(func() { o.err = &api.Error{Code: api.CodeTableNotFound} })
		if _, err := s.Next(t.Context()); api.CodeOf(err) != api.CodeTableNotFound {
			t.Error(err)
		}
		s.Close()
		if h.Watches() != 0 || len(h.feeds) != 0 {
			t.Errorf("%d watches and %d feeds are left", h.Watches(), len(h.feeds))
		}
	})
}

func TestWatchBeyondTheLimitIsRefusedAlone(t *testing.T) {
	watching(t, Options{}, func(t *testing.T, o *fakeOwner, h *Hub, s *Stream) {
		h.watches.Limit = 1
		must(t, s.Add(t.Context(), 2, Watch{Span: history.Key("a")}))
		if n := expect(t, s, Refused, 1); api.CodeOf(n.Err) != api.CodeTooMany {
			t.Errorf("%+v", n)
		}
		expect(t, s, Events, o.write([]byte("v"), "a"))
	})
}

func TestWatchesFollowTheMemoryLimit(t *testing.T) {
	defer debug.SetMemoryLimit(debug.SetMemoryLimit(400 << 20))
	if got := NewHub(nil).watches.Limit; got != maxWatches/4 {
		t.Errorf("the node serves %d watches", got)
	}
}

func TestEachClientLeavesWatchesForOthersAndAdminsHaveAReserve(t *testing.T) {
	h := NewHub(nil)
	take := func(o Options) (n int) {
		for h.admit(o.holder()) == nil {
			n++
		}
		return n
	}
	first := take(Options{Client: "a"})
	if second := take(Options{Client: "b"}); first != 202_500 || second != 50_625 {
		t.Errorf("the first client gets %d watches, and the second %d", first, second)
	}
	for i := range 20 {
		take(Options{Client: strconv.Itoa(i)})
	}
	if got := take(Options{Role: api.RoleAdmin}); got < 25_000 {
		t.Errorf("at a full node an admin gets %d", got)
	}
	h.dismiss(quota.Holder{Client: api.Principal{Name: "a"}}, first)
	if got := take(Options{Client: "a"}); got < 130_000 {
		t.Errorf("after its watches have ended, the first client gets %d", got)
	}
}

func TestFurtherWatchOfAStreamAsksForItsTableAndNotForTheName(t *testing.T) {
	var asked []api.TableID
	current := func(_ context.Context, table Table, _ history.Poll) (*history.Answer, error) {
		asked = append(asked, table.ID)
		return &history.Answer{Header: history.Header{Table: 7, Revision: 1}}, nil
	}
	watching(t, Options{Current: current}, func(t *testing.T, _ *fakeOwner, _ *Hub, s *Stream) {
		must(t, s.Add(t.Context(), 2, Watch{Span: history.Key("b")}))
		if !slices.Equal(asked, []api.TableID{0, 7}) {
			t.Errorf("the stream has asked for the tables %v", asked)
		}
	})
}

func TestEventsHaveTheTermOfTheLatestOwner(t *testing.T) {
	watching(t, Options{}, func(t *testing.T, o *fakeOwner, _ *Hub, s *Stream) {
		o.change(func() { o.term = 5 })
		if n := expect(t, s, Events, o.write([]byte("v"), "a")); n.Header.Term != 5 {
			t.Errorf("the term is %d", n.Header.Term)
		}
	})
}

func TestResetEndsWatchesAsCompactedAndKeepsTheStream(t *testing.T) {
	t.Parallel()
	for _, id := range []api.TableID{7, 8} { // the same table id, and another
		synctest.Test(t, func(t *testing.T) {
			o := newOwner()
			h := NewHub(o.poll)
			s, late := openWith(t, h, Options{RequireOwner: true}, Watch{}), open(t, h, Options{})
			must(t, late.Add(t.Context(), 1, Watch{}))
			synctest.Wait()
			h.Reset()
			o.change(func() { o.id = id })
			o.write([]byte("v"), "k")
			expect(t, s, Compacted, 1)
			must(t, s.Add(t.Context(), 1, Watch{}))
			expect(t, s, Created, 2)
			expect(t, late, Created, 1)
			expect(t, late, Compacted, 1)
			expect(t, s, Events, o.write([]byte("v"), "k"))
		})
	}
}
