package kv

import (
	"fmt"
	"sync/atomic"
	"time"

	"tidal/node/api"
)

// maxBodies bounds the total bytes of request and response bodies in memory. Slow clients can hold a body for a long
// time.
const maxBodies = 256 << 20

// Budget counts the bytes of bodies in flight.
type Budget struct {
	Limit int64
	held  atomic.Int64
}

// Reserve charges n bytes, or returns too-many-requests.
func (b *Budget) Reserve(n int64) error {
	if b.held.Add(n) > b.Limit {
		b.held.Add(-n)
		return &api.Error{
			Code:       api.CodeTooMany,
			Message:    fmt.Sprintf("this node has too many request and response bodies in flight: the limit is %d bytes", b.Limit),
			RetryAfter: time.Second,
		}
	}
	return nil
}

// Charge charges n bytes that cannot be refused any more.
func (b *Budget) Charge(n int64) { b.held.Add(n) }

// Release returns n bytes.
func (b *Budget) Release(n int64) { b.held.Add(-n) }

// Held returns the charged bytes.
func (b *Budget) Held() int64 { return b.held.Load() }
