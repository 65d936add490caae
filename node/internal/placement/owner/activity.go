package owner

import (
	"slices"
	"sync/atomic"
	"time"

	"tidal/node/api"
	"tidal/node/internal/disk/store"
	"tidal/node/internal/state/mvcc"
	"tidal/node/internal/state/table"
)

// lockUsage is the count of a table's locks. It shares the steps and the budget of the count of rows.
type lockUsage struct {
	complete atomic.Pointer[lockCount] // nil: none, or not counted yet

	running *lockCount // nil between two counts
	due     time.Time  // earliest start of the next count
}

// lockCount is one pass over the rows of a table's leases.
type lockCount struct {
	revision int64               // at its start; renewals do not change it
	from     []byte              // first key that is not counted yet
	names    map[string]struct{} // nil once it is complete

	rows, locks, contenders int64
}

func (u *lockUsage) reset() {
	u.running = nil
	u.complete.Store(nil)
}

// countLocks continues the count of the replica's locks if one is due, and returns the cost. A table without leases or
// without new revisions costs nothing.
func (r *replica) countLocks(db table.Scanner, now time.Time, budget int) (cost int) {
	u := &r.usage.locks
	group := uint64(r.info.ID)
	state := r.history()
	if state == nil || state.Leases == 0 {
		u.reset()
		return 0
	}
	if u.running == nil {
		if last := u.complete.Load(); last != nil && (last.revision == state.Revision || now.Before(u.due)) {
			return 0
		}
		u.running = &lockCount{revision: state.Revision, from: store.GroupKey(group, mvcc.SubAttached), names: map[string]struct{}{}}
	}
	c := u.running
	stopped := false
	err := db.Scan(c.from, store.GroupEnd(group, mvcc.SubAttached), func(key, _ []byte) error {
		if cost >= budget {
			c.from = slices.Clone(key)
			stopped = true
			return store.ErrStop
		}
		c.rows = c.rows + 1
		cost = cost + len(key) + rowCost
		if name, ok := mvcc.LockName(key); ok {
			c.names[string(name)] = struct{}{}
			c.contenders++
		}
		return nil
	})
	switch {
	case err != nil: // the store reports its own failures
		u.reset()
	case !stopped:
		c.locks = int64(len(c.names))
		c.names = nil
		u.running = nil
		u.due = now.Add(time.Duration(c.rows) * pausePerRow)
		u.complete.Store(c)
	}
	return cost + scanCost
}

// activity returns what the owner of a history table or a closed table knows of it, or nil for any other replica.
func (r *replica) activity() *api.TableActivity {
	if s := r.state.Load(); s == nil || !s.Owns {
		return nil
	}
	s := r.history()
	if s == nil && r.closedForRestore() {
		return &api.TableActivity{Closed: true}
	}
	if s == nil {
		return nil
	}
	a := &api.TableActivity{Revision: s.Revision, Compacted: s.Floor, Closed: s.Closed || r.closedForRestore(), Leases: s.Leases}
	if c := r.usage.locks.complete.Load(); c != nil {
		a.Locks = c.locks
		a.Waiters = c.contenders - c.locks
	}
	return a
}
