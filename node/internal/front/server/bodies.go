package server

import (
	"cmp"
	"time"

	"tidal/node/api"
	"tidal/node/internal/rows/kv"
)

// bodyStep is the initial allocation for a body. Content-Length alone must not cause a large one.
const bodyStep = 4 << 10

// reserve charges n bytes to the body budget until the exchange ends.
func (x *exchange) reserve(n int) error {
	if x.held.Held() == 0 {
		x.held = x.s.bodies.For(x.param)
	}
	return x.held.Reserve(n)
}

// release returns the exchange's memory to the budgets.
func (x *exchange) release() {
	x.held.Release()
	x.slot.Release()
	x.reservation.Release()
}

// grow enlarges a full buffer, up to maximum bytes.
func (x *exchange) grow(buf []byte, maximum int) ([]byte, error) {
	if x.slot == nil && len(buf) >= kv.LargeBody {
		if err := x.awaitSlot(); err != nil {
			return nil, err
		}
	}
	factor := 2
	if cap(buf) >= bodyChunk {
		factor = 12 // the client has shown that it sends, and each step copies the buffer
	}
	size := min(max(factor*cap(buf), bodyStep), maximum)
	if err := x.reserve(size - cap(buf)); err != nil {
		return nil, err
	}
	return append(make([]byte, 0, size), buf...), nil
}

// awaitSlot leaves the rest of a large body in its client until it is its turn.
func (x *exchange) awaitSlot() (err error) {
	bytes := int(x.r.ContentLength)
	if bytes < 0 { // unknown
		bytes = api.MaxValue
	}
	wait := slotWait(x.timeout)
	if x.route == gatewayRoute { // etcd's clients do not retry
		wait = api.Patience
	}
	x.slot, err = x.s.o.Rows.AwaitSlot(x.r.Context(), x.param, bytes, wait)
	if err != nil && bytes <= cheapDiscard { // the refusal must come in time, so the body is drained also without a turn
		x.s.awaitDiscardTurn(x.r.Context(), bytes, slotWait(x.timeout)*3/4)
	}
	x.expectBody()
	return err
}

// slotWait leaves a request half of its time. A timeout of 0 is none.
func slotWait(timeout time.Duration) time.Duration {
	return min(cmp.Or(timeout, api.Patience), api.Patience) / 2
}

// Bodies returns the bytes of requests and answers in flight.
func (s *Server) Bodies() int64 { return s.bodies.Held() + s.unsent.Load() + s.Answers().Bytes }
