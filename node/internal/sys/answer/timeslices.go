package answer

import (
	"context"
	"slices"
	"time"

	"tidal/node/internal/sys/quota"
	"tidal/node/internal/sys/trace"
	"tidal/node/kit/defects"
)

const (
	// freeRows is the work that an answer may do without a time slice, in the rows of store.Meter.
	freeRows = 128
	// checkRows is the work between two readings of the clock.
	checkRows = 64
	// A time slice passes on after sliceTime if others wait. A slice whose answer is silent for sliceLimit is taken from it: the
	// answer waits for the disk, and needs no processor.
	sliceTime  = 10 * time.Millisecond
	sliceLimit = 250 * time.Millisecond
	// interleaved is the number of a holder's answers that alternate. With more, all would be late together.
	interleaved = 2
)

// scheduler limits the answers that are read or encoded at a time. Go's scheduler has no priorities: behind hundreds of busy
// goroutines, every step of another table's write would wait for seconds. The Budget's lock guards it.
type scheduler struct {
	free    int
	holders map[quota.Holder]*runQueue // those with waiters
	order   []*runQueue                // the same, in round-robin order
}

// runQueue holds the waiting answers of a holder.
type runQueue struct {
	holder       quota.Holder
	fresh, begun []*timeSlice
	lastFresh    bool // the holder's last time slice went to a fresh answer
}

// timeSlice is a reservation's right to a processor.
type timeSlice struct {
	granted chan struct{}
	held    bool
	since   time.Time
	limit   *time.Timer
}

func (s *scheduler) enqueue(holder quota.Holder, w *timeSlice, begun bool) {
	q := s.holders[holder]
	if q == nil {
		q = &runQueue{holder: holder}
		s.holders[holder] = q
		s.order = append(s.order, q)
	}
	if begun {
		q.begun = append(q.begun, w)
	} else {
		q.fresh = append(q.fresh, w)
	}
}

// grant gives the free time slices to the waiting holders in order.
func (s *scheduler) grant() {
	for s.free > 0 && len(s.order) > 0 {
		q := s.order[0]
		from := &q.begun
		q.lastFresh = len(q.fresh) > 0 && (len(q.begun) == 0 || (len(q.begun) < interleaved && !q.lastFresh))
		if q.lastFresh {
			from = &q.fresh
		}
		w := (*from)[0]
		*from = (*from)[1:]
		s.order = append(s.order[1:], q)
		s.tidy(q)
		s.free--
		w.held = true
		close(w.granted)
	}
}

func (s *scheduler) tidy(q *runQueue) {
	if len(q.fresh)+len(q.begun) == 0 {
		delete(s.holders, q.holder)
		s.order = slices.DeleteFunc(s.order, func(o *runQueue) bool { return o == q })
	}
}

// end gives a time slice back, or takes it out of its queue.
func (s *scheduler) end(holder quota.Holder, w *timeSlice) {
	if w.held {
		w.held = false
		s.free++
		s.grant()
	} else if q := s.holders[holder]; q != nil {
		is := func(o *timeSlice) bool { return o == w }
		q.fresh = slices.DeleteFunc(q.fresh, is)
		q.begun = slices.DeleteFunc(q.begun, is)
		s.tidy(q)
	}
}

// needsSlice counts work, and reports whether the reservation must ask for a time slice, or for another one, before it goes on.
func (r *Reservation) needsSlice(rows int) bool {
	before := r.rows
	r.rows += rows
	switch {
	case r.rows <= freeRows || defects.On(r.budget.o.NoTurns):
		return false
	case r.slice == nil:
		return true
	}
	return r.rows/checkRows != before/checkRows && time.Since(r.slice.since) >= sliceTime
}

// takeSlice ends the reservation's time slice, if it has one, and waits for the next. Without wait it takes only a time slice that is free.
func (r *Reservation) takeSlice(ctx context.Context, wait bool) bool {
	b := r.budget
	w := &timeSlice{granted: make(chan struct{})}
	end := func() {
		b.mu.Lock()
		defer b.mu.Unlock()
		b.scheduler.end(r.holder, w)
	}
	b.mu.Lock()
	b.scheduler.enqueue(r.holder, w, r.begun)
	b.scheduler.grant()
	if wait && !w.held && r.slice == nil && r.client == nil { // an answer's further slices are the same delay
		b.o.Meter.Delayed(quota.Processor)
	}
	b.mu.Unlock()
	r.Rest()
	if wait {
		tr := trace.From(ctx)
		defer tr.Enter(tr.Enter(trace.Processor))
		select {
		case <-w.granted:
		case <-ctx.Done():
		}
	}
	select {
	case <-w.granted:
	default:
		end()
		return false
	}
	w.since = time.Now()
	w.limit = time.AfterFunc(sliceLimit, end)
	r.slice = w
	r.begun = true
	return true
}

// Encode waits for a time slice, if the answer's work so far and so many more bytes need one. The answer exists by then and
// cannot be refused, so the caller goes on also if ctx ends. It calls Rest before it blocks.
func (r *Reservation) Encode(ctx context.Context, bytes int) {
	if r == nil || !r.needsSlice(1+bytes>>10) {
		return
	}
	r.begun = true
	if client := r.client; client != nil { // the wait is not the client's
		client.encoding.Add(1)
		defer client.resume()
	}
	r.takeSlice(ctx, true)
}

// Rest ends the reservation's time slice, if it has one.
func (r *Reservation) Rest() {
	if r == nil || r.slice == nil {
		return
	}
	r.slice.limit.Stop()
	r.budget.mu.Lock()
	defer r.budget.mu.Unlock()
	r.budget.scheduler.end(r.holder, r.slice)
	r.slice = nil
}
