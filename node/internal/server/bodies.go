package server

import (
	"net/http"
	"time"
)

// bodyStep is the initial allocation for a body. Content-Length alone must not cause a large one.
const bodyStep = 4 << 10

// reserve charges n bytes to the body budget until the exchange ends.
func (x *exchange) reserve(n int) error {
	if err := x.s.bodies.Reserve(int64(n)); err != nil {
		return err
	}
	x.held += int64(n)
	return nil
}

// release returns the exchange's bytes to the body budget.
func (x *exchange) release() {
	if x.held > 0 {
		x.s.bodies.Release(x.held)
	}
}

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
func (s *Server) Bodies() int64 { return s.bodies.Held() }
