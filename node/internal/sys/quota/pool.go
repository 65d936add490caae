package quota

import (
	"hash/maphash"
	"sync/atomic"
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
