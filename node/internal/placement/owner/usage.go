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

// Limits of measuring tables. A write does not read the row that it replaces, so rows are counted
// by a scan, which is spread over steps of a few milliseconds. Costs are in bytes read.
const (
	measureEvery = 900 * time.Millisecond // least time between two steps
	sampleMaxAge = 5 * time.Second        // an older sample of the reads gives no rate
	stepCost     = 8 << 20                // budget of one step, for all tables together
	scanCost     = 4 << 10                // cost of opening an iterator
	rowCost      = 64                     // cost of a row, in addition to its bytes
	pausePerRow  = 50 * time.Microsecond  // pause between two counts of a table
)

// meter schedules the steps. The goroutine that has set busy owns the other fields.
type meter struct {
	busy atomic.Bool
	at   time.Time // of the last step
	next int       // index of the replica that the next step scans first

	sizes sizeMeter
}

// usage is the measurement of one replica. Fields that are not atomic belong to the meter.
type usage struct {
	reads     atomic.Uint64
	published atomic.Pointer[api.TableUsage] // nil on a follower without reads
	size      atomic.Pointer[diskSize]       // nil until it is estimated

	sampled  uint64    // reads at the last step
	running  *rowCount // nil between two counts
	complete *rowCount // nil until the first count ends
	due      time.Time // earliest start of the next count

	locks lockUsage
}

// rowCount is one pass over the rows of a table.
type rowCount struct {
	applied     uint64 // index at its start
	from        []byte // first key that is not counted yet
	rows, bytes uint64
}

// measure takes one step, unless one is running or the last one is recent.
func (t *Tables) measure(now time.Time) {
	m := &t.meter
	if !m.busy.CompareAndSwap(false, true) {
		return
	}
	defer m.busy.Store(false)
	elapsed := now.Sub(m.at)
	if elapsed < measureEvery {
		return
	}
	m.at = now
	t.estimateSizes(now)
	all := t.ordered()
	first := m.next
	budget := stepCost
	for n := range all {
		i := (first + n) % len(all)
		r := all[i]
		s := r.state.Load()
		owns := s != nil && s.Owns
		switch {
		case !owns:
			r.usage.running = nil
			r.usage.complete = nil
			r.usage.locks.reset()
		case budget > 0:
			budget -= r.countLocks(t.o.DB, now, budget/2+1)
			budget -= r.countRows(t.o.DB, now, budget)
			m.next = i + 1
		}
		r.usage.publish(elapsed, owns)
	}
}

// countRows continues the count of the replica's rows if one is due, and returns the cost.
func (r *replica) countRows(db table.Scanner, now time.Time, budget int) (cost int) {
	u := &r.usage
	group := uint64(r.info.ID)
	if u.running == nil {
		applied := r.gauge.Applied.Load()
		if u.complete != nil && (u.complete.applied == applied || now.Before(u.due)) {
			return 0
		}
		u.running = &rowCount{applied: applied, from: store.GroupKey(group, table.SubRow)}
	}
	c := u.running
	stopped := false
	err := db.Scan(c.from, store.GroupEnd(group, table.SubRow), func(key, value []byte) error {
		if cost >= budget {
			c.from = slices.Clone(key)
			stopped = true
			return store.ErrStop
		}
		size := len(key) - store.GroupPrefix - 1 + len(value)
		c.rows = c.rows + 1
		c.bytes = c.bytes + uint64(size)
		cost = cost + size + rowCost
		if head, damaged := mvcc.DecodeHead(value); damaged == nil && head.Apart() {
			c.bytes += uint64(head.Size)
		}
		return nil
	})
	switch {
	case err != nil: // the size is unknown; the store reports its own failures
		u.running = nil
		u.complete = nil
	case !stopped:
		u.running = nil
		u.complete = c
		u.due = now.Add(time.Duration(c.rows) * pausePerRow)
	}
	return cost + scanCost
}

// publish makes the current figures visible to Positions.
func (u *usage) publish(elapsed time.Duration, owns bool) {
	reads := u.reads.Load() - u.sampled
	u.sampled += reads
	if !owns && reads == 0 {
		u.published.Store(nil)
		return
	}
	out := &api.TableUsage{Partial: u.complete == nil}
	if c := u.complete; c != nil {
		out.Rows = c.rows
		out.Bytes = c.bytes
	} else {
		c = u.running
		if c != nil {
			out.Rows = c.rows
			out.Bytes = c.bytes
		}
	}
	size := u.size.Load()
	if owns && size != nil {
		out.DiskBytes = new(uint64(size.bytes))
	}
	if elapsed <= sampleMaxAge {
		out.Reads = new(float64(reads) / elapsed.Seconds())
	}
	u.published.Store(out)
}

// usageOf returns the published figures of a replica, or nil. Those of an owner include its size limit's.
func (t *Tables) usageOf(r *replica) *api.TableUsage {
	published := r.usage.published.Load()
	if published == nil || !r.state.Load().Owns || t.limitsOf(r).Size == 0 {
		return published
	}
	out := *published
	t.reportSize(r, &out)
	return &out
}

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
