package answer

import (
	"context"
	"slices"
	"time"

	"tidal/node/internal/sys/trace"
)

// Claim is one answer's share of a Budget. It has one user at a time, and may be used again after Release. The methods of
// a nil Claim do nothing and never wait.
type Claim struct {
	budget *Budget
	table  string

	// The budget's lock guards the changes of these. Its user may read pool and bytes without it.
	pool      *pool // nil while it holds no room
	bytes     int
	client    *Client // to which the answer is being sent, or nil
	sendingAt time.Time

	rows  int   // of work so far
	turn  *turn // nil unless it has one, or has lost it unawares
	begun bool  // it has waited before, and so goes ahead of new answers
}

// Claim returns an empty claim for an answer from a table. The caller must release it.
func (b *Budget) Claim(table string) *Claim { return &Claim{budget: b, table: table} }

type claimKey struct{}

// With returns the context of a request whose answer has a claim.
func With(ctx context.Context, c *Claim) context.Context {
	return context.WithValue(ctx, claimKey{}, c)
}

// From returns the claim of a request, or nil.
func From(ctx context.Context) *Claim {
	c, _ := ctx.Value(claimKey{}).(*Claim)
	return c
}

// Bytes returns the room that the claim holds.
func (c *Claim) Bytes() int {
	if c == nil {
		return 0
	}
	return c.bytes
}

// Try sets the claim's room to a size, unless it would have to wait for that. Shrinking always succeeds.
func (c *Claim) Try(bytes int) bool {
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
	s := p.share(c.table)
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

// Wait gives back what the claim holds, and waits until it has room of a size. It fails only with the cause of ctx.
func (c *Claim) Wait(ctx context.Context, bytes int) error {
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

// Detach moves the room to a new claim, for an answer that is sent after its producer has gone on. c is empty afterwards.
func (c *Claim) Detach() *Claim {
	if c.Bytes() == 0 {
		return nil
	}
	b := c.budget
	b.mu.Lock()
	defer b.mu.Unlock()
	other := b.Claim(c.table)
	c.pool.hold(other, c.bytes)
	c.dropRoomLocked()
	return other
}

// Release gives back the claim's room and its turn.
func (c *Claim) Release() {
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

func (c *Claim) dropRoomLocked() {
	if c.pool != nil {
		c.pool.drop(c)
	}
	c.client = nil
}
