package kv

import (
	"fmt"
	"hash/maphash"
	"sync/atomic"
	"time"

	"tidal/node/api"
)

const (
	// maxBodies bounds the total bytes of request bodies in memory. Slow clients can hold a body for a long time.
	maxBodies = 256 << 20

	// SmallBody is the size up to which a body may exceed the share of its table.
	SmallBody = 4 << 10

	// readAhead is the amount of a table's bodies beyond which a large one waits in its client.
	readAhead = 12 << 20

	// Each of so many bytes of a name's hash selects a counter. The table's share is the least of these, so only a table with
	// the same bytes, one in four billion, is taken for a flooded one.
	shareCounters = 4
)

// Budget counts the bytes of request bodies in flight. A table's bodies leave as much free as they take, so a flood to
// one table excludes no other.
type Budget struct {
	Limit int64

	seed   maphash.Seed
	held   atomic.Int64
	shares [shareCounters][256]atomic.Int64
}

// NewBudget returns a Budget of so many bytes.
func NewBudget(limit int64) *Budget { return &Budget{Limit: limit, seed: maphash.MakeSeed()} }

// Held returns the charged bytes.
func (b *Budget) Held() int64 { return b.held.Load() }

// Body is one request's part of a Budget. The zero Body holds nothing, and can only be released.
type Body struct {
	budget *Budget
	hash   uint64 // of the table's name
	held   int64
}

// For returns an empty part for a request to a table. While the table is unknown, any name that groups such requests
// will do.
func (b *Budget) For(table string) Body {
	return Body{budget: b, hash: maphash.String(b.seed, table)}
}

func (b *Body) counter(i int) *atomic.Int64 { return &b.budget.shares[i][byte(b.hash>>(8*i))] }

// others returns the bytes of the table's other bodies.
func (b *Body) others() int64 {
	share := b.counter(0).Load()
	for i := 1; i < shareCounters; i++ {
		share = min(share, b.counter(i).Load())
	}
	return share - b.held
}

// Reserve charges n more bytes, or returns too-many-requests.
func (b *Body) Reserve(n int) error {
	others := b.others()
	b.add(int64(n))
	free := b.budget.Limit - b.budget.held.Load()
	if free >= 0 && (b.held <= SmallBody || others <= free) {
		return nil
	}
	b.add(-int64(n))
	return &api.Error{
		Code:       api.CodeTooMany,
		Message:    fmt.Sprintf("this node has too many request bodies in flight: the limit is %d bytes, and half of it for one table", b.budget.Limit),
		RetryAfter: time.Second,
	}
}

// ReserveWhole is Reserve for a body that can wait in its client. A large one is not read while its table has more than
// the router would admit.
func (b *Body) ReserveWhole(n int) error {
	if n >= LargeBody && b.others() >= readAhead {
		return &api.Error{Code: api.CodeTooMany, Message: "this node has too many large requests to the table in progress", RetryAfter: time.Second}
	}
	return b.Reserve(n)
}

// Held returns the bytes that the body holds.
func (b *Body) Held() int64 { return b.held }

// Release gives back all that the body holds.
func (b *Body) Release() {
	if b.held > 0 {
		b.add(-b.held)
	}
}

func (b *Body) add(n int64) {
	b.held += n
	for i := range shareCounters {
		b.counter(i).Add(n)
	}
	b.budget.held.Add(n)
}
