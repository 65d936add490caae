package watch

import (
	"context"
	"fmt"
	"strconv"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"tidal/node/api"
	"tidal/node/internal/format/history"
	"tidal/node/kit/sleep"
)

// fakeOwner answers polls from a list of events, in short pages that end anywhere.
type fakeOwner struct {
	mu       sync.Mutex
	id       api.TableID
	events   []history.Event
	rows     map[string]history.Row
	term     uint64
	revision int64
	floor    int64
	trimmed  int64 // the first revision that still has its events
	page     int   // events in an answer
	err      error // of every poll
	held     bool  // polls that wait see no changes
	stuck    bool  // polls that wait see no changes once they are within a revision
	changed  chan struct{}
	reads    int // polls that did not wait or confirm
	confirms int
	previous int           // events that were sent with their previous rows
	delay    time.Duration // of a read
	gone     bool          // polls wait for an owner until their deadline
}

func newOwner() *fakeOwner {
	return &fakeOwner{id: 7, term: 1, revision: 1, page: 1000, rows: map[string]history.Row{}, changed: make(chan struct{})}
}

// change runs f under the lock, and wakes the polls.
func (o *fakeOwner) change(f func()) {
	o.mu.Lock()
	defer o.mu.Unlock()
	f()
	close(o.changed)
	o.changed = make(chan struct{})
}

// write puts the keys in one revision, or deletes those that exist if value is nil.
func (o *fakeOwner) write(value []byte, keys ...string) (revision int64) {
	o.change(func() {
		o.revision++
		revision = o.revision
		for _, key := range keys {
			e := history.Event{Row: history.Row{Key: key, Value: value, Modified: revision}, Deleted: value == nil}
			if old, ok := o.rows[key]; ok {
				e.Previous = &old
			}
			o.rows[key] = e.Row
			if e.Deleted {
				delete(o.rows, key)
			}
			o.events = append(o.events, e)
		}
	})
	return revision
}

func (o *fakeOwner) poll(ctx context.Context, t Table, p history.Poll) (*history.Answer, error) {
	if !p.Wait && !p.Confirm {
		sleep.For(ctx, o.delay)
	}
	timeout := time.After(history.PollWait)
	o.mu.Lock()
	defer o.mu.Unlock()
	if p.Confirm {
		o.confirms++
	}
	for waits := p.Wait; waits && o.err == nil && !o.gone && (o.holds(p) || p.From.Revision > o.revision); {
		changed := o.changed
		o.mu.Unlock()
		select {
		case <-changed:
		case <-timeout:
			waits = false
		case <-ctx.Done():
			waits = false
		}
		o.mu.Lock()
	}
	if o.gone {
		o.mu.Unlock()
		sleep.For(ctx, api.Patience)
		o.mu.Lock()
		return nil, noOwner()
	}
	a := &history.Answer{Header: history.Header{Table: o.id, Term: o.term, Revision: o.revision}, Floor: o.floor, Next: p.From}
	switch {
	case ctx.Err() != nil:
		return nil, ctx.Err()
	case o.err != nil:
		return nil, o.err
	case t.ID != o.id && !p.Confirm:
		return nil, fmt.Errorf("the poll is pinned to table %s", t.ID)
	case p.From.Revision == 0, p.Wait && o.holds(p):
		return a, nil
	case p.From.Revision < o.trimmed:
		a.Lost = true
		return a, nil
	case !p.Wait:
		o.reads++
	}
	o.fill(a, p)
	return a, nil
}

func (o *fakeOwner) holds(p history.Poll) bool { return o.held || (o.stuck && p.From.N > 0) }

func (o *fakeOwner) fill(a *history.Answer, p history.Poll) {
	first := search(o.events, p.From.Revision) + int(p.From.N)
	end := min(first+o.page, len(o.events))
	for _, e := range o.events[first:end] {
		if !p.Previous {
			e.Previous = nil
		}
		if e.Previous != nil {
			o.previous++
		}
		if p.Span.Contains(e.Row.Key) {
			a.Events = append(a.Events, e)
		}
	}
	a.Next = history.Cursor{Revision: max(o.revision+1, p.From.Revision)}
	if end < len(o.events) {
		revision := o.events[end].Row.Modified
		a.Next = history.Cursor{Revision: revision, N: uint32(end - search(o.events, revision))}
	}
}

// count returns one of the owner's counters, once the node is idle.
func (o *fakeOwner) count(counter *int) int {
	synctest.Wait()
	o.mu.Lock()
	defer o.mu.Unlock()
	return *counter
}

// owners is the tables of a cluster, by name.
type owners map[string]*fakeOwner

func newOwners(n int) owners {
	all := owners{}
	for i := range n {
		o := newOwner()
		o.id += api.TableID(i)
		all[strconv.Itoa(i)] = o
	}
	return all
}

func (all owners) poll(ctx context.Context, t Table, p history.Poll) (*history.Answer, error) {
	return all[t.Name].poll(ctx, t, p)
}

// numbered returns n keys with a prefix, in order.
func numbered(prefix string, n int) []string {
	keys := make([]string, n)
	for i := range keys {
		keys[i] = fmt.Sprintf("%s%05d", prefix, i)
	}
	return keys
}

func noOwner() error { return &api.Error{Code: api.CodeNoOwner, Message: "no owner"} }

// open returns a stream that is closed with the test.
func open(t *testing.T, h *Hub, o Options) *Stream {
	t.Helper()
	s := h.Open(o)
	t.Cleanup(s.Close)
	return s
}

// openWith returns a stream whose one watch is created.
func openWith(t *testing.T, h *Hub, o Options, w Watch) *Stream {
	t.Helper()
	s := open(t, h, o)
	must(t, s.Add(t.Context(), 1, w))
	if n, _ := next(t, s); n.Kind != Created {
		t.Fatalf("got %+v, want Created", n)
	}
	return s
}

// next returns the stream's next notice, or false if there is none within a virtual minute.
func next(t *testing.T, s *Stream) (Notice, bool) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	n, err := s.Next(ctx)
	if err != nil && ctx.Err() == nil {
		t.Fatalf("the stream ended: %v", err)
	}
	return n, err == nil
}

// expect asserts the kind and revision of the next notice.
func expect(t *testing.T, s *Stream, kind Kind, revision int64) Notice {
	t.Helper()
	n, _ := next(t, s)
	if n.Kind != kind || n.Header.Revision != revision {
		t.Fatalf("got %+v, want kind %d at revision %d", n, kind, revision)
	}
	return n
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}
