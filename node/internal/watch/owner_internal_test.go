package watch

import (
	"context"
	"fmt"
	"sync"
	"testing"
	"time"

	"tidal/node/api"
	"tidal/node/internal/history"
)

// fakeOwner answers polls from a list of events, in short pages that end anywhere.
type fakeOwner struct {
	mu       sync.Mutex
	events   []history.Event
	rows     map[string]history.Row
	revision int64
	floor    int64
	trimmed  int64 // the first revision that still has its events
	page     int   // events in an answer
	err      error // of every poll
	held     bool  // polls that wait see no changes
	changed  chan struct{}
	reads    int // polls that did not wait or confirm
}

func newOwner() *fakeOwner {
	return &fakeOwner{revision: 1, page: 1000, rows: map[string]history.Row{}, changed: make(chan struct{})}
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
			if o.rows[key] = e.Row; e.Deleted {
				delete(o.rows, key)
			}
			o.events = append(o.events, e)
		}
	})
	return revision
}

func (o *fakeOwner) poll(ctx context.Context, t Table, p history.Poll) (*history.Answer, error) {
	timeout := time.After(history.PollWait)
	o.mu.Lock()
	defer o.mu.Unlock()
	for waits := p.Wait; waits && o.err == nil && (o.held || p.From.Revision > o.revision); {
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
	a := &history.Answer{Header: history.Header{Table: 7, Term: 1, Revision: o.revision}, Floor: o.floor, Next: p.From}
	switch {
	case ctx.Err() != nil:
		return nil, ctx.Err()
	case o.err != nil:
		return nil, o.err
	case t.ID != 7 && !p.Confirm:
		return nil, fmt.Errorf("the poll is pinned to table %s", t.ID)
	case p.From.Revision == 0, p.Wait && o.held:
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

func (o *fakeOwner) fill(a *history.Answer, p history.Poll) {
	first := search(o.events, p.From.Revision) + int(p.From.N)
	end := min(first+o.page, len(o.events))
	for _, e := range o.events[first:end] {
		if !p.Previous {
			e.Previous = nil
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

func noOwner() error { return &api.Error{Code: api.CodeNoOwner, Message: "no owner"} }

// open returns a stream that is closed with the test.
func open(t *testing.T, h *Hub, o Options) *Stream {
	t.Helper()
	s := h.Open(o)
	t.Cleanup(s.Close)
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
