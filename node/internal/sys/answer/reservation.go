package answer

import (
	"context"

	"tidal/node/internal/sys/quota"
	"tidal/node/internal/sys/trace"
	"tidal/node/kit/defects"
)

// Reservation is one answer's share of a Budget. It has one user at a time, and may be used again after Release. The methods of
// a nil Reservation do nothing and never wait.
type Reservation struct {
	budget *Budget
	holder quota.Holder

	// The budget's lock guards the changes of these. Its user may read pool and bytes without it.
	pool   *pool // nil while it holds no memory
	bytes  int
	client *Client // to which the answer is being sent, or nil

	rows  int        // of work so far
	slice *timeSlice // nil unless it has one, or has lost it unawares
	begun bool       // it has waited before, and so goes ahead of new answers

	lacked int // the memory for which Await has last waited in vain; Release keeps it
}

// Reserve returns an empty reservation for an answer to a holder. The caller must release it.
func (b *Budget) Reserve(h quota.Holder) *Reservation { return &Reservation{budget: b, holder: h} }

type reservationKey struct{}

// With returns the context of a request whose answer has a reservation.
func With(ctx context.Context, r *Reservation) context.Context {
	return context.WithValue(ctx, reservationKey{}, r)
}

// From returns the reservation of a request, or nil.
func From(ctx context.Context) *Reservation {
	r, _ := ctx.Value(reservationKey{}).(*Reservation)
	return r
}

// Bytes returns the memory that the reservation holds.
func (r *Reservation) Bytes() int {
	if r == nil {
		return 0
	}
	return r.bytes
}

// Try sets the reservation's memory to a size, unless it would have to wait for that. Shrinking always succeeds.
func (r *Reservation) Try(bytes int) bool {
	if r == nil || (r.pool == nil && bytes <= FreeBytes) {
		return true
	}
	b := r.budget
	b.mu.Lock()
	defer b.mu.Unlock()
	bytes = b.counted(bytes)
	if bytes <= r.bytes {
		r.pool.hold(r, max(bytes, 1))
		r.pool.grant()
		return true
	}
	p := &b.shared
	if !p.admits(r, bytes) && !defects.On(b.o.NoRoom) {
		p = &b.reserve
		if bytes > smallBytes || !p.admits(r, bytes) {
			return false
		}
	}
	if r.pool != p {
		r.dropMemoryLocked()
	}
	p.hold(r, bytes)
	return true
}

// Shrink gives back the memory beyond a size, for an answer of which only the encoding is left.
func (r *Reservation) Shrink(bytes int) { r.Try(min(bytes, r.Bytes())) }

// Wait gives back what the reservation holds, and waits until it has memory of a size. It fails only with the cause of ctx.
func (r *Reservation) Wait(ctx context.Context, bytes int) error {
	if r == nil || bytes <= FreeBytes || defects.On(r.budget.o.NoRoom) {
		r.Try(bytes)
		return nil
	}
	tr := trace.From(ctx)
	defer tr.Enter(tr.Enter(trace.Memory))
	r.Rest()
	b := r.budget
	b.mu.Lock()
	p := &b.shared
	if bytes <= smallBytes {
		p = &b.reserve
	}
	w := &waiter{r, b.counted(bytes), make(chan struct{})}
	p.enqueue(w, r.pool == p) // an answer that has outgrown its memory has had its wait
	r.dropMemoryLocked()
	p.grant()
	if r.pool == nil {
		b.o.Meter.Delayed(quota.Answers)
	}
	b.watchClientsLocked()
	b.mu.Unlock()
	select {
	case <-w.granted:
		r.begun = true
		return nil
	case <-ctx.Done():
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	p.leave(w)
	r.dropMemoryLocked()
	return context.Cause(ctx)
}

// Detach moves the memory to a new reservation, for an answer that is sent after its producer has gone on. r is empty afterwards.
func (r *Reservation) Detach() *Reservation {
	if r.Bytes() == 0 {
		return nil
	}
	b := r.budget
	b.mu.Lock()
	defer b.mu.Unlock()
	other := b.Reserve(r.holder)
	r.pool.hold(other, r.bytes)
	r.dropMemoryLocked()
	return other
}

// Release gives back the reservation's memory and its time slice.
func (r *Reservation) Release() {
	if r == nil {
		return
	}
	r.Rest()
	r.rows = 0
	r.begun = false
	if r.pool == nil {
		return
	}
	r.budget.mu.Lock()
	defer r.budget.mu.Unlock()
	r.dropMemoryLocked()
}

func (r *Reservation) dropMemoryLocked() {
	if r.pool != nil {
		r.pool.drop(r)
	}
	r.client = nil
}
