package owner

import (
	"context"

	"tidal/node/api"
)

// Pacer is pacer.
func Pacer(ctx context.Context, rate int) func(n int) error { return pacer(ctx, rate) }

// MarkWaiters returns the number of calls that wait for a mark of a table.
func (t *Tables) MarkWaiters(id api.TableID) int {
	l := &t.find(id).marks
	l.mu.Lock()
	defer l.mu.Unlock()
	return len(l.mu.waiting)
}
