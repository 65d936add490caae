package answer

import (
	"context"
	"slices"
	"time"

	"tidal/node/internal/sys/trace"
)

const (
	// freeRows is the work that an answer may do without a turn, in the rows of store.Meter.
	freeRows = 128
	// checkRows is the work between two readings of the clock.
	checkRows = 64
	// A turn passes on after turnTime if others wait. One whose holder is silent for turnLimit is taken from it: the
	// holder waits for the disk, and needs no processor.
	turnTime  = 10 * time.Millisecond
	turnLimit = 250 * time.Millisecond
	// interleaved is the number of a table's answers that take turns. With more, all would be late together.
	interleaved = 2
)

// turns limits the answers that are read or encoded at a time. Go's scheduler has no priorities: behind hundreds of busy
// goroutines, every step of another table's write would wait for seconds. The Budget's lock guards it.
type turns struct {
	free   int
	tables map[string]*turnQueue // those with waiters
	order  []*turnQueue          // the same, in the order of their turns
}

// turnQueue holds the waiting answers of a table.
type turnQueue struct {
	table        string
	fresh, begun []*turn
	lastFresh    bool // the table's last turn went to a fresh answer
}

// turn is a reservation's right to a processor.
type turn struct {
	granted chan struct{}
	held    bool
	since   time.Time
	limit   *time.Timer
}

func (t *turns) enqueue(table string, w *turn, begun bool) {
	q := t.tables[table]
	if q == nil {
		q = &turnQueue{table: table}
		t.tables[table], t.order = q, append(t.order, q)
	}
	if begun {
		q.begun = append(q.begun, w)
	} else {
		q.fresh = append(q.fresh, w)
	}
}

// grant gives the free turns to the waiting tables in order.
func (t *turns) grant() {
	for t.free > 0 && len(t.order) > 0 {
		q := t.order[0]
		from := &q.begun
		q.lastFresh = len(q.fresh) > 0 && (len(q.begun) == 0 || (len(q.begun) < interleaved && !q.lastFresh))
		if q.lastFresh {
			from = &q.fresh
		}
		w := (*from)[0]
		*from = (*from)[1:]
		t.order = append(t.order[1:], q)
		t.tidy(q)
		t.free--
		w.held = true
		close(w.granted)
	}
}

func (t *turns) tidy(q *turnQueue) {
	if len(q.fresh)+len(q.begun) == 0 {
		delete(t.tables, q.table)
		t.order = slices.DeleteFunc(t.order, func(o *turnQueue) bool { return o == q })
	}
}

// end gives a turn back, or takes it out of its queue.
func (t *turns) end(table string, w *turn) {
	if w.held {
		w.held = false
		t.free++
		t.grant()
	} else if q := t.tables[table]; q != nil {
		is := func(o *turn) bool { return o == w }
		q.fresh, q.begun = slices.DeleteFunc(q.fresh, is), slices.DeleteFunc(q.begun, is)
		t.tidy(q)
	}
}

// needsTurn counts work, and reports whether the reservation must ask for a turn, or for another one, before it goes on.
func (c *Reservation) needsTurn(rows int) bool {
	before := c.rows
	c.rows += rows
	switch {
	case c.rows <= freeRows || c.budget.o.NoTurns:
		return false
	case c.turn == nil:
		return true
	}
	return c.rows/checkRows != before/checkRows && time.Since(c.turn.since) >= turnTime
}

// takeTurn ends the reservation's turn, if it has one, and waits for the next. Without wait it takes only a turn that is free.
func (c *Reservation) takeTurn(ctx context.Context, wait bool) bool {
	b, w := c.budget, &turn{granted: make(chan struct{})}
	end := func() {
		b.mu.Lock()
		defer b.mu.Unlock()
		b.turns.end(c.holder.Table, w)
	}
	b.mu.Lock()
	b.turns.enqueue(c.holder.Table, w, c.begun)
	b.turns.grant()
	b.mu.Unlock()
	c.Rest()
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
	w.since, w.limit = time.Now(), time.AfterFunc(turnLimit, end)
	c.turn, c.begun = w, true
	return true
}

// Encode waits for a turn, if the answer's work so far and so many more bytes need one. The answer exists by then and
// cannot be refused, so the caller goes on also if ctx ends. It calls Rest before it blocks.
func (c *Reservation) Encode(ctx context.Context, bytes int) {
	if c == nil || !c.needsTurn(1+bytes>>10) {
		return
	}
	c.begun = true
	if client := c.client; client != nil { // the wait is not the client's
		client.encoding.Add(1)
		defer client.resume()
	}
	c.takeTurn(ctx, true)
}

// Rest ends the reservation's turn, if it has one.
func (c *Reservation) Rest() {
	if c == nil || c.turn == nil {
		return
	}
	c.turn.limit.Stop()
	c.budget.mu.Lock()
	defer c.budget.mu.Unlock()
	c.budget.turns.end(c.holder.Table, c.turn)
	c.turn = nil
}
