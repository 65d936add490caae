package table

import "sync/atomic"

// Memory limits of all dedup caches of a node together: 1.5 times the limits of one table.
const (
	NodeGeneratedBytes = 192 << 20
	NodeKeyedBytes     = 384 << 20
)

// A Budget counts as full when 1/headroom of it is left. The rest is for writes in flight, and for
// writes that other nodes admit before the next heartbeat.
const headroom = 8

// Budget tracks and limits the memory of a node's dedup caches. It is safe for concurrent use.
type Budget struct{ generated, keyed share }

type share struct {
	max  int64
	used atomic.Int64
}

// NewBudget returns a budget with byte limits for node-generated ids and for idempotency keys.
func NewBudget(generated, keyed int64) *Budget {
	b := &Budget{}
	b.generated.max = generated
	b.keyed.max = keyed
	return b
}

// DedupFull reports whether the budget of a dedup class is full, apart from the headroom.
func (b *Budget) DedupFull(keyed bool) bool {
	s := b.of(keyed)
	return s.used.Load() >= s.max-s.max/headroom
}

// Bytes returns the memory usage of a dedup class.
func (b *Budget) Bytes(keyed bool) int64 { return b.of(keyed).used.Load() }

func (b *Budget) of(keyed bool) *share {
	if keyed {
		return &b.keyed
	}
	return &b.generated
}
