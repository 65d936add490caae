package quota

import (
	"hash/maphash"
	"sync/atomic"

	"tidal/node/api"
)

// Pool is a budget without a queue. It takes no lock, because every request passes one.
type Pool struct {
	Limit int64

	seed             maphash.Seed
	held             atomic.Int64
	holders, clients sketch
}

// NewPool returns a Pool of so many bytes, or other units.
func NewPool(limit int64) *Pool { return &Pool{Limit: limit, seed: maphash.MakeSeed()} }

// Held returns the bytes of all parts.
func (p *Pool) Held() int64 { return p.held.Load() }

// Part is one request's part of a Pool. The zero Part holds nothing, and can only be released.
type Part struct {
	pool           *Pool
	holder, client uint64 // hashes
	limit, held    int64
}

// For returns an empty part.
func (p *Pool) For(h Holder) Part {
	client := maphash.String(p.seed, h.Client.Name) + uint64(h.Client.Role)
	holder := client + 3*maphash.String(p.seed, h.Table) // the factor tells client a at table b from client b at table a
	return Part{pool: p, holder: holder, client: client, limit: Limit(p.Limit, h.Client)}
}

// Try adds bytes to the part if they fit into the shares of its holder and its client, and reports whether they did.
func (p *Part) Try(bytes int) bool {
	p.Add(bytes)
	free := p.limit - p.pool.held.Load()
	ofHolder := p.pool.holders.count(p.holder) - p.held
	ofClient := p.pool.clients.count(p.client) - p.held
	if Fits(ofHolder, free) && FitsClient(ofClient, free) {
		return true
	}
	p.Add(-bytes)
	return false
}

// Add adds bytes whether they fit or not. Something else must bound them.
func (p *Part) Add(bytes int) {
	n := int64(bytes)
	p.held += n
	p.pool.holders.add(p.holder, n)
	p.pool.clients.add(p.client, n)
	p.pool.held.Add(n)
}

// Held returns the bytes of the part.
func (p *Part) Held() int { return int(p.held) }

// Release empties the part.
func (p *Part) Release() {
	if p.held > 0 {
		p.Add(-p.Held())
	}
}

// sketch is a count-min sketch. One hash in 16 million has both counters of a given other hash, and so its count.
type sketch [2][4096]atomic.Int64

func (s *sketch) counters(hash uint64) (first, second *atomic.Int64) {
	width := uint64(len(s[0]))
	return &s[0][hash%width], &s[1][hash/width%width]
}

func (s *sketch) add(hash uint64, n int64) {
	first, second := s.counters(hash)
	first.Add(n)
	second.Add(n)
}

func (s *sketch) count(hash uint64) int64 {
	first, second := s.counters(hash)
	return min(first.Load(), second.Load())
}

const (
	// shareFactor is the multiple of a budget's free part that one holder may hold.
	shareFactor = 3
	// reserveDivisor gives the admins' reserve as a part of a budget.
	reserveDivisor = 8
)

// LargeWrite is the size from which a write counts against the router's and the owner's budgets of large writes.
const LargeWrite = 32 << 10

// Holder is one client at one table. Each holder has its own share of a budget.
type Holder struct {
	Client api.Principal
	Table  string
}

// Limit returns the size of a budget for a client. An admin may exceed the budget by an eighth, rounded up.
func Limit(budget int64, client api.Principal) int64 {
	if client.Role == api.RoleAdmin {
		return budget + (budget+reserveDivisor-1)/reserveDivisor
	}
	return budget
}

// Fits reports whether a request gets what it asks for. others is the amount that the holder's other requests hold, and
// free the amount that would be left of the budget afterwards.
//
// A holder may hold three times as much as remains free. Of 256 MiB, the first busy holder gets 192, the second 48, and
// the third 12. A holder's only request may take all that is free.
func Fits(others, free int64) bool {
	return free >= 0 && others <= shareFactor*free
}

// FitsClient is Fits for all tables of a client together. The client may hold 236 of 256 MiB, so a flood at one of its tables
// leaves room for its other tables.
func FitsClient(others, free int64) bool {
	return Fits(others/(shareFactor+1), free)
}
