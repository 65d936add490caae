package watch

import (
	"context"
	"errors"
	"fmt"
	"sync"

	"tidal/node/api"
	"tidal/node/internal/format/history"
)

// noticeBytes is the size of events after which a notice ends with its revision.
const noticeBytes = 1 << 20

// errTooLarge is the failure of a watch whose events of one revision exceed Options.MaxRevisionBytes.
var errTooLarge = errors.New("the revision is too large")

// Room is a stream's part of a budget for memory. Whenever Next returns events, the room holds their size, and the
// caller releases it once it has sent them.
type Room interface {
	// Try sets the charge to a size if there is room, as there always is for less than it holds. It never waits.
	Try(bytes int) bool
	// Wait gives back what is held, and waits until it can charge a size. It fails only if ctx ends.
	Wait(ctx context.Context, bytes int) error
	// Release gives back what is held, which may be nothing.
	Release()
}

// unlimited is the room of a stream without a budget.
type unlimited struct{}

func (unlimited) Try(int) bool                    { return true }
func (unlimited) Wait(context.Context, int) error { return nil }
func (unlimited) Release()                        {}

// batch is the events of one notice.
type batch struct {
	events  []history.Event
	bytes   int
	through int64 // the watch has no other unsent events up to this revision
	omitted int   // size of the watch's events in the next revision, if it has to read them for itself
}

// take adds a watch's events from a page, up to the revision last or until the batch is full.
func (b *batch) take(p *page, w *watcher, last int64) {
	for found := range p.find(w.Span, b.through+1, last) {
		if b.bytes >= noticeBytes && found.Row.Modified > b.events[len(b.events)-1].Row.Modified {
			b.through = found.Row.Modified - 1
			return
		}
		e := *found
		if (e.Deleted && w.NoDeletes) || (!e.Deleted && w.NoPuts) {
			continue
		}
		if !w.Previous {
			e.Previous = nil
		}
		b.events = append(b.events, e)
		b.bytes += e.Size() + eventBytes
	}
	b.through = last
}

// collect returns a watch's events in a range of revisions, as far as the node's pages have them.
func (f *feed) collect(w *watcher, r revisions) batch {
	b := batch{through: r.first - 1}
	for b.through < r.last && b.bytes < noticeBytes {
		p := f.find(w, b.through+1)
		if p == nil {
			break
		}
		b.omitted = p.omitted(w)
		if b.omitted > 0 {
			break
		}
		b.take(p, w, min(r.last, p.newest))
	}
	return b
}

// nextBatch returns a watch's next events in a range of revisions, and holds room for them. After an error the batch
// has none.
func (s *Stream) nextBatch(ctx context.Context, w *watcher, r revisions) (batch, error) {
	b := s.feed.collect(w, r)
	size := b.bytes
	switch {
	case size > 0 && s.o.Room.Try(size), size == 0 && b.omitted == 0:
		return b, nil
	case size > 0:
		r = revisions{b.events[0].Row.Modified, b.through}
	default:
		r = revisions{b.through + 1, b.through + 1}
		size = b.omitted
	}
	// Only the size of b is kept: the ring may drop its events during the wait.
	b, err := s.awaitBatch(ctx, w, r, size)
	if len(b.events) > 0 {
		s.o.Room.Try(b.bytes)
	} else {
		s.o.Room.Release()
	}
	b.through = max(b.through, r.first-1)
	return b, err
}

// awaitBatch waits for room of a size, and then gets the events of at least the first revision of a range. If no page
// has them, it reads them from the owner.
func (s *Stream) awaitBatch(ctx context.Context, w *watcher, r revisions, size int) (batch, error) {
	ctx, cancel := s.untilEnd(ctx)
	defer cancel()
	for size <= s.o.MaxRevisionBytes {
		if err := s.reserve(ctx, size); err != nil {
			return batch{}, errRetry
		}
		b := s.feed.collect(w, r)
		needed := 0
		if b.through < r.first {
			p, read, err := s.feed.readRevision(ctx, w, r.first, size)
			if err != nil {
				return batch{}, err
			}
			b.take(p, w, r.first)
			needed = read
		}
		needed = max(needed, b.bytes)
		if needed <= size {
			return b, nil
		}
		size = needed
	}
	return batch{}, errTooLarge
}

func (s *Stream) reserve(ctx context.Context, size int) error {
	if s.o.Room.Try(size) {
		return nil
	}
	return s.o.Room.Wait(ctx, size)
}

// untilEnd returns a context that also ends with the stream.
func (s *Stream) untilEnd(parent context.Context) (context.Context, context.CancelFunc) {
	ctx, cancel := context.WithCancel(parent)
	var watching sync.WaitGroup
	watching.Go(func() {
		select {
		case <-s.ended:
			cancel()
		case <-ctx.Done():
		}
	})
	return ctx, func() {
		cancel()
		watching.Wait()
	}
}

// fail ends a watch that cannot read a revision, or its stream.
func (s *Stream) fail(w *watcher, revision int64, err error) {
	trimmed, isTrimmed := errors.AsType[trimmedError](err)
	switch {
	case isTrimmed:
		s.remove(w, Notice{Kind: Compacted, Floor: trimmed.floor})
	case errors.Is(err, errTooLarge):
		s.remove(w, Notice{Kind: Cancelled, Err: &api.Error{
			Code: api.CodeTooLarge, Hint: "watch fewer keys, or without previous values",
			Message: fmt.Sprintf("the events of revision %d are too large: the limit is %d bytes", revision, s.o.MaxRevisionBytes),
		}})
	default:
		s.End(err)
	}
}
