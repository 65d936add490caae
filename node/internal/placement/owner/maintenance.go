package owner

import (
	"context"
	"sync"
	"time"

	"tidal/node/internal/sys/notify"
)

// Parameters of the maintenance loop.
const (
	maintainEvery    = time.Second     // interval between rounds
	expiryRounds     = 5               // rounds between two calls of expireAnswers
	expiryMargin     = time.Second     // delay after the last answer has expired
	maxExpiryEntries = 64              // entries proposed per call, since each wakes a group
	expiryTimeout    = 2 * time.Second // for one entry
)

// Maintain runs maintenance until ctx ends. It hands over the tables that quarantined replicas lead,
// expires the dedup caches of idle tables owned here, does the upkeep of history tables, and counts the tables with a size limit.
//
// An idle table's clock stands still. Once all its answers are due, one empty entry advances the clock and
// drops them together. A table whose write rate has fallen gets empty entries until its backlog of expired
// answers is gone. A table with an empty cache gets none.
func (t *Tables) Maintain(ctx context.Context) error {
	var loops sync.WaitGroup
	defer loops.Wait()
	loops.Go(func() { t.keepHistories(ctx) })
	loops.Go(func() { t.countSizes(ctx) })
	for round := 1; ; round++ {
		select {
		case <-notify.Tick(maintainEvery):
		case <-ctx.Done():
			return nil
		}
		t.handOverQuarantined(ctx)
		if round%expiryRounds == 0 {
			t.expireAnswers(ctx)
		}
	}
}

func (t *Tables) expireAnswers(ctx context.Context) {
	done := 0
	for _, r := range t.ordered() {
		for t.needsExpiry(r) {
			limited, cancel := context.WithTimeout(ctx, expiryTimeout)
			err := t.Mark(limited, r.info.ID)
			cancel()
			// A later round retries after a failure; a duplicate entry is harmless.
			done++
			if done == maxExpiryEntries || err != nil {
				return
			}
		}
	}
}

// needsExpiry reports whether a table owned here has expired answers that its last entry left behind, or
// has been idle for longer than all its answers are kept.
func (t *Tables) needsExpiry(r *replica) bool {
	m := r.table.Load()
	ttl := m.DedupTTL()
	switch {
	case ttl == 0 || !r.state.Load().Owns:
		return false
	case m.EvictionDue():
		return true
	}
	moved := max(time.Duration(r.gauge.Moved.Load()), r.opened)
	return t.o.Host.Clock()-moved >= ttl+expiryMargin
}
