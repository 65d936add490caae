package answer

import (
	"context"
	"slices"
	"time"

	"tidal/node/internal/sys/quota"
	"tidal/node/internal/sys/trace"
)

// Reservation is one answer's share of a Budget. It has one user at a time, and may be used again after Release. The methods of
// a nil Reservation do nothing and never wait.
type Reservation struct {
	budget *Budget
	holder quota.Holder

	// The budget's lock guards the changes of these. Its user may read pool and bytes without it.
	pool      *pool // nil while it holds no room
	bytes     int
	client    *Client // to which the answer is being sent, or nil
	sendingAt time.Time

	rows  int   // of work so far
	turn  *turn // nil unless it has one, or has lost it unawares
	begun bool  // it has waited before, and so goes ahead of new answers
}

// Reserve returns an empty reservation for an answer from a table. The caller must release it.
func (b *Budget) Reserve(h quota.Holder) *Reservation { return &Reservation{budget: b, holder: h} }

type reservationKey struct{}

// With returns the context of a request whose answer has a reservation.
func With(ctx context.Context, c *Reservation) context.Context {
	return context.WithValue(ctx, reservationKey{}, c)
}

// From returns the reservation of a request, or nil.
func From(ctx context.Context) *Reservation {
	c, _ := ctx.Value(reservationKey{}).(*Reservation)
	return c
}

// Bytes returns the room that the reservation holds.
func (c *Reservation) Bytes() int {
	if c == nil {
		return 0
	}
	return c.bytes
}

// Try sets the reservation's room to a size, unless it would have to wait for that. Shrinking always succeeds.
func (c *Reservation) Try(bytes int) bool {
	if c == nil || (c.pool == nil && bytes <= FreeBytes) {
		return true
	}
	b := c.budget
	b.mu.Lock()
	defer b.mu.Unlock()
	if bytes <= c.bytes {
		c.pool.hold(c, max(bytes, 1))
		c.pool.grant()
		return true
	}
	p, bytes := b.poolFor(bytes)
	s := p.share(c.holder.Table)
	defer p.tidy(s)
	var fits bool
	if c.pool == p {
		fits = p.fits(s, c.bytes, bytes)
	} else {
		fits = len(s.queue) == 0 && !slices.ContainsFunc(p.waiting, starves) && p.fits(s, 0, bytes)
	}
	if !fits && !b.o.NoRoom {
		return false
	}
	if c.pool != p {
		c.dropRoomLocked()
	}
	p.hold(c, bytes)
	return true
}

// Wait gives back what the reservation holds, and waits until it has room of a size. It fails only with the cause of ctx.
func (c *Reservation) Wait(ctx context.Context, bytes int) error {
	if c == nil || bytes <= FreeBytes || c.budget.o.NoRoom {
		c.Try(bytes)
		return nil
	}
	tr := trace.From(ctx)
	defer tr.Enter(tr.Enter(trace.Memory))
	c.Rest()
	b := c.budget
	b.mu.Lock()
	p, bytes := b.poolFor(bytes)
	w := &waiter{c, bytes, make(chan struct{})}
	p.enqueue(w, c.pool == p) // an answer that has outgrown its room has had its wait
	c.dropRoomLocked()
	p.grant()
	b.watchClientsLocked()
	b.mu.Unlock()
	select {
	case <-w.granted:
		c.begun = true
		return nil
	case <-ctx.Done():
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	p.leave(w)
	c.dropRoomLocked()
	return context.Cause(ctx)
}

// Detach moves the room to a new reservation, for an answer that is sent after its producer has gone on. c is empty afterwards.
func (c *Reservation) Detach() *Reservation {
	if c.Bytes() == 0 {
		return nil
	}
	b := c.budget
	b.mu.Lock()
	defer b.mu.Unlock()
	other := b.Reserve(c.holder)
	c.pool.hold(other, c.bytes)
	c.dropRoomLocked()
	return other
}

// Release gives back the reservation's room and its turn.
func (c *Reservation) Release() {
	if c == nil {
		return
	}
	c.Rest()
	c.rows, c.begun = 0, false
	if c.pool == nil {
		return
	}
	c.budget.mu.Lock()
	defer c.budget.mu.Unlock()
	c.dropRoomLocked()
}

func (c *Reservation) dropRoomLocked() {
	if c.pool != nil {
		c.pool.drop(c)
	}
	c.client = nil
}
