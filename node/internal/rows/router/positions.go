package router

import (
	"sync"

	"tidal/node/api"
)

// maxPositions bounds the position cache, above the table limit of a cluster. A full cache is cleared.
const maxPositions = 20_000

// positions caches the newest position of each table, taken from responses. For a
// table without a local replica, the directory only has the position at which the owner took over.
type positions struct {
	mu struct {
		sync.Mutex
		known map[api.TableID]uint64
	}
}

// observe records a committed position.
func (p *positions) observe(at api.Position) {
	if at.Index == 0 {
		return
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	known, old := p.mu.known[at.Table]
	if at.Index <= known {
		return
	}
	if p.mu.known == nil || (!old && len(p.mu.known) >= maxPositions) {
		p.mu.known = map[api.TableID]uint64{}
	}
	p.mu.known[at.Table] = at.Index
}

// newest returns the table's highest recorded index, or 0.
func (p *positions) newest(table api.TableID) uint64 {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.mu.known[table]
}
