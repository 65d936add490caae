package owner

import (
	"context"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"tidal/node/internal/state/mvcc"
	"tidal/node/internal/sys/notify"
	"tidal/node/kit/sleep"
)

const (
	upkeepTimeout = 2 * time.Second        // for one entry
	clockTimeout  = 500 * time.Millisecond // for the entry before a hand-over
	stalledLoop   = time.Second            // without an iteration, the raft loop has held renewals up
)

// upkeep is the state of the upkeep of one history table. The goroutine that has set busy owns policy.
type upkeep struct {
	listed    atomic.Bool // noteHistory has added the replica
	busy      atomic.Bool
	reserving atomic.Bool
	failed    atomic.Bool  // a proposal has failed since the last round, so renewals may be waiting
	policy    *mvcc.Upkeep // nil until this node first owns the table
	released  release
}

// noteHistory includes a replica in the upkeep if its table has history. Either the metadata or the table's log may show
// that first, so it is called after a change of each. Open need not: a replica applies an entry before it owns the table.
func (t *Tables) noteHistory(r *replica) {
	if (r.history() == nil && !r.placement.Load().source.History.On) || r.upkeep.listed.Swap(true) {
		return
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.mu.open[r.info.ID] == r {
		t.mu.histories[r.info.ID] = r
	}
}

func (t *Tables) histories() []*replica {
	t.mu.RLock()
	defer t.mu.RUnlock()
	return slices.Collect(maps.Values(t.mu.histories))
}

// keepHistories proposes the switches, ticks and expiries of the history tables owned here, until ctx ends. Each table
// has at most one entry in flight, so a table without a quorum delays no other.
func (t *Tables) keepHistories(ctx context.Context) {
	var running sync.WaitGroup
	defer running.Wait()
	var acquired <-chan struct{}
	for pause := mvcc.UpkeepEvery; sleep.OrWake(ctx, notify.UntilTick(pause), acquired); {
		// The pause is long while no history table is owned here. The first one ends it, because its clock stands still.
		pause = maintainEvery
		acquired = t.acquired.Wait()
		for _, r := range t.histories() {
			if !r.state.Load().Owns {
				continue
			}
			pause = mvcc.UpkeepEvery
			acquired = nil
			t.reserveAhead(ctx, r, &running)
			if !r.upkeep.busy.CompareAndSwap(false, true) {
				continue
			}
			if entry := t.nextUpkeep(r); entry != nil {
				running.Go(func() { t.runUpkeep(ctx, r, entry) })
			} else {
				r.upkeep.busy.Store(false)
			}
		}
	}
}

// runUpkeep proposes an entry and those that follow from it. After a failure, a later round tries again.
func (t *Tables) runUpkeep(ctx context.Context, r *replica, entry []byte) {
	defer r.upkeep.busy.Store(false)
	for ; entry != nil; entry = t.nextUpkeep(r) {
		limited, cancel := context.WithTimeout(ctx, upkeepTimeout)
		err := t.proposeUpkeep(limited, r, entry)
		cancel()
		if err != nil {
			r.upkeep.failed.Store(true)
			return
		}
	}
}

// nextUpkeep returns the entry that a table needs now, or nil.
func (t *Tables) nextUpkeep(r *replica) []byte {
	raft := r.state.Load()
	state := r.history()
	if !raft.Owns || r.quarantined.Load() {
		return nil
	}
	if entry := t.configureEntry(r); entry != nil || state == nil {
		return entry
	}
	u := &r.upkeep
	now := t.o.Host.Clock()
	if u.policy == nil {
		u.policy = mvcc.NewUpkeep(r.info.ID)
	}
	refusesRenewals := r.readOnly() || r.closedForRestore()
	if u.failed.Swap(false) || t.o.Host.Idle() > stalledLoop || refusesRenewals {
		u.policy.Pause(now)
	}
	// After an error there is no entry. The store reports its own failures.
	entry, _ := u.policy.Next(t.o.DB, mvcc.Ownership{State: *state, Term: raft.Term, Level: t.o.Space.level(), Now: now, Applied: time.Duration(r.gauge.Moved.Load())})
	return entry
}

// saveClock puts the time since the last entry into the log before a hand-over, if the table has leases. After a
// failure they only last longer.
func (t *Tables) saveClock(ctx context.Context, r *replica) {
	state := r.history()
	if state == nil {
		return
	}
	if entry := mvcc.HandOverEntry(state); entry != nil {
		limited, cancel := context.WithTimeout(ctx, clockTimeout)
		defer cancel()
		_, _ = t.o.Host.Propose(limited, uint64(r.info.ID), [16]byte{}, entry)
	}
}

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
