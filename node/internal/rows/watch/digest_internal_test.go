//nolint:thelper // the closures are the tests' bodies
package watch

import (
	"context"
	"strconv"
	"sync"
	"testing"
	"testing/synctest"

	"tidal/node/api"
	"tidal/node/internal/format/history"
)

// largePolls is the number of polls that read the revision of writeLarge once.
const largePolls = 30

// writeLarge puts 30 MB in one revision, with keys that begin with big/.
func writeLarge(o *fakeOwner) int64 {
	o.change(func() { o.page = 100 })
	return o.write(make([]byte, 10_000), numbered("big/", 100*largePolls)...)
}

func TestLargeRevisionCostsWatchesOfFewOrNoneOfItsKeysNoRead(t *testing.T) {
	watching(t, Options{}, func(t *testing.T, o *fakeOwner, h *Hub, other *Stream) {
		var few []*Stream
		for _, key := range numbered("big/", 100) {
			few = append(few, openWith(t, h, Options{}, Watch{Span: history.Key(key)}))
		}
		whole := openWith(t, h, Options{}, Watch{Span: history.Prefix("big/")})
		large := writeLarge(o)
		for _, s := range few {
			expect(t, s, Events, large)
		}
		expect(t, other, Events, o.write([]byte("v"), "a"))
		if reads := o.count(&o.reads); reads != 0 {
			t.Errorf("%d reads of history", reads)
		}
		if n := expect(t, whole, Events, o.revision); len(n.Events) != 100*largePolls {
			t.Errorf("%d events", len(n.Events))
		}
	})
}

func TestWatchesOfEachKeyOfALargeRevisionShareTheirReads(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		o, keys := newOwner(), numbered("big/", 100*largePolls)
		s := open(t, NewHub(o.poll), Options{})
		for i, key := range keys {
			must(t, s.Add(t.Context(), ID(i), Watch{Span: history.Key(key)}))
			expect(t, s, Created, 1)
		}
		large := writeLarge(o)
		for range keys {
			if n := expect(t, s, Events, large); len(n.Events) != 1 || n.Events[0].Row.Key != keys[n.Watch] {
				t.Fatalf("watch %d got %d events", n.Watch, len(n.Events))
			}
		}
		// Each scan keeps an eighth of the revision.
		if reads := o.count(&o.reads); reads > 10*largePolls {
			t.Errorf("%d polls, and one watch takes %d", reads, largePolls)
		}
	})
}

func TestDigestIsNotTrustedForASpanThatWasUnwatchedMeanwhile(t *testing.T) {
	t.Parallel()
	x, w := newIndex(), &watcher{Watch: Watch{Span: history.Prefix("k")}}
	x.add(w)
	s := sieve{serial: x.serial, parts: map[*group]part{}}
	s.add(&x, &history.Event{Row: history.Row{Key: "k1", Modified: 2}}, nil, feedBytes)
	x.remove(w)
	s.add(&x, &history.Event{Row: history.Row{Key: "k2", Modified: 2}}, nil, feedBytes)
	x.add(w)
	if p := s.page(scope{}, 2); p.serves(w, 2) {
		t.Errorf("the watch is served only %+v", p.events)
	}
}

// sharedRoom is a stream's part of a budget that has room for as many notices as taken has capacity.
type sharedRoom struct {
	taken chan struct{}
	held  int
}

func (r *sharedRoom) Try(bytes int) bool {
	if bytes > r.held {
		return false
	}
	r.held = bytes
	return true
}

func (r *sharedRoom) Wait(ctx context.Context, bytes int) error {
	r.Release()
	if !acquire(ctx, r.taken) {
		return ctx.Err()
	}
	r.held = bytes
	return nil
}

func (r *sharedRoom) Release() {
	if r.held > 0 {
		<-r.taken
	}
	r.held = 0
}

func TestOnlyStreamsWithRoomReadALargeRevision(t *testing.T) {
	t.Parallel()
	for _, resumed := range []bool{false, true} {
		synctest.Test(t, func(t *testing.T) {
			o, taken, measuring := newOwner(), make(chan struct{}, 2), 0
			h := NewHub(o.poll)
			if resumed {
				writeLarge(o)
				measuring = largePolls
			}
			var streams []*Stream
			var clients sync.WaitGroup
			for range 256 {
				room := &sharedRoom{taken: taken}
				s := openWith(t, h, Options{Room: room}, Watch{Span: history.Prefix("big/"), Start: 2})
				streams = append(streams, s)
				clients.Go(func() { // it takes one notice, and never releases it
					n, _ := s.Next(t.Context())
					if size := sizeOf(n.Events); size != room.held {
						t.Errorf("the room holds %d bytes for events of %d", room.held, size)
					}
				})
			}
			if !resumed {
				writeLarge(o)
			}
			if reads, want := o.count(&o.reads), measuring+cap(taken)*largePolls; reads != want {
				t.Errorf("resumed %t: %d polls, want %d", resumed, reads, want)
			}
			for _, s := range streams {
				s.End(noOwner())
			}
			clients.Wait()
		})
	}
}

func TestRevisionAboveTheLimitCancelsItsWatchUnread(t *testing.T) {
	watching(t, Options{}, func(t *testing.T, o *fakeOwner, h *Hub, _ *Stream) {
		s := openWith(t, h, Options{}, Watch{Span: history.Prefix("big/")})
		o.change(func() { o.page = 1 })
		large := o.write(make([]byte, 1<<20), numbered("big/", history.MaxAnswer>>20)...)
		if n := expect(t, s, Cancelled, large); api.CodeOf(n.Err) != api.CodeTooLarge || o.count(&o.reads) != 0 {
			t.Errorf("%+v, after %d reads", n, o.reads)
		}
	})
}

func TestSmallMemoryLowersTheLimitOfARevision(t *testing.T) {
	watching(t, Options{}, func(t *testing.T, o *fakeOwner, h *Hub, _ *Stream) {
		s := openWith(t, h, Options{MaxRevisionBytes: 8 << 20}, Watch{Span: history.Prefix("big/")})
		o.change(func() { o.page = 1 })
		large := o.write(make([]byte, 1<<20), numbered("big/", 9)...)
		if n := expect(t, s, Cancelled, large); api.CodeOf(n.Err) != api.CodeTooLarge {
			t.Errorf("the watch ended with %v, want too-large", n.Err)
		}
	})
}

func TestFeedsShrinkWhenTheirNumberGrows(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		all := newOwners(40)
		h, value := NewHub(all.poll), make([]byte, 100<<10)
		for i := range len(all) {
			name := strconv.Itoa(i)
			o := all[name]
			openWith(t, h, Options{Table: name}, Watch{Span: history.Key("a")})
			for range 40 {
				o.write(value, "b")
				synctest.Wait()
			}
			o.change(func() { o.page, o.stuck = 30, true })
			o.write(value, numbered("big/", 31)...)
			synctest.Wait()
			held := 0
			for _, f := range h.feeds {
				held += f.ring.bytes + f.pager.held()
			}
			if held > nodeFeedBytes {
				t.Fatalf("%d feeds hold %d bytes", i+1, held)
			}
		}
	})
}
