package server

import (
	"fmt"
	"net/http"
	"sync/atomic"
	"time"

	"tidal/node/api"
)

// maxBodies bounds the total bytes of request and response bodies in memory. Slow clients can hold
// a body for a long time.
const maxBodies = 256 << 20

// bodyStep is the initial allocation for a body. Content-Length alone must not cause a large one.
const bodyStep = 4 << 10

// bodyBudget counts the bytes of bodies in flight.
type bodyBudget struct {
	held  atomic.Int64
	limit int64 // 0: maxBodies
}

// reserve charges n bytes to the body budget until the exchange ends.
func (x *exchange) reserve(n int) error {
	if err := x.s.bodies.reserve(n); err != nil {
		return err
	}
	x.held += int64(n)
	return nil
}

// reserve charges n bytes, or returns too-many-requests.
func (b *bodyBudget) reserve(n int) error {
	limit := b.limit
	if limit == 0 {
		limit = maxBodies
	}
	if b.held.Add(int64(n)) > limit {
		b.held.Add(-int64(n))
		return &api.Error{
			Code:       api.CodeTooMany,
			Message:    fmt.Sprintf("this node has too many request and response bodies in flight: the limit is %d bytes", limit),
			RetryAfter: time.Second,
		}
	}
	return nil
}

// release returns the exchange's bytes to the body budget.
func (x *exchange) release() { x.s.bodies.held.Add(-x.held) }

// grow enlarges a full buffer, up to maximum bytes.
func (x *exchange) grow(buf []byte, maximum int) ([]byte, error) {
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

// send writes a response body with a deadline for each chunk. A write error means that the client
// disconnected or timed out, so it cannot be reported.
func (x *exchange) send(body []byte) {
	c := http.NewResponseController(x.w)
	for len(body) > 0 {
		chunk := body[:min(len(body), bodyChunk)]
		if len(chunk) == bodyChunk {
			// Twice the timeout, because net/http may first wait for the rest of the request body. The call
			// fails only on connections without deadlines.
			_ = c.SetWriteDeadline(time.Now().Add(2 * bodyTimeout))
		}
		if _, err := x.w.Write(chunk); err != nil {
			return
		}
		body = body[len(chunk):]
	}
}

// Bodies returns the bytes of request and response bodies in flight.
func (s *Server) Bodies() int64 { return s.bodies.held.Load() }
