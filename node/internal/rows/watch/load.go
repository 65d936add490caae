package watch

import (
	"maps"
	"slices"

	"tidal/node/api"
)

// Loads calls report for each watched table, with its number of watches and the revisions that the slowest one is behind
// the feed. Nothing is counted between two calls.
func (h *Hub) Loads(report func(table api.TableID, watches, lag int64)) {
	h.mu.Lock()
	feeds := slices.Collect(maps.Values(h.feeds))
	h.mu.Unlock()
	for _, f := range feeds {
		if watches, lag := f.load(); watches > 0 {
			report(f.table.ID, watches, lag)
		}
	}
}

func (f *feed) load() (watches, lag int64) {
	f.mu.Lock()
	defer f.mu.Unlock()
	for w := range f.pending {
		lag = max(lag, f.ring.newest+1-w.next)
	}
	return f.index.watches, lag
}
