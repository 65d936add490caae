package mvcc

import (
	"math"
	"time"

	"tidal/node/api"
	"tidal/node/internal/disk/store"
	"tidal/node/internal/format/history"
	"tidal/node/kit/defects"
)

const (
	// UpkeepEvery is the interval at which the owner calls Upkeep.Next.
	UpkeepEvery = 250 * time.Millisecond
	// ExpiryPause is the time without expiries after a takeover or a stall, in which the renewals that waited come first.
	ExpiryPause = 2 * time.Second
	// LeaseTick is the time without an entry after which a table with leases gets a tick, if one of them ends soon. A
	// crash of the owner costs the clock the time since the last entry.
	LeaseTick = 10 * time.Second

	leaseTicks   = 20              // ticks in the time to the first deadline, if that makes them rarer than LeaseTick
	stallAfter   = time.Second     // a longer time between two calls of Next is a stall
	lookAhead    = time.Second     // how far beyond the present a busy table's deadlines are read; below history.MinTTL
	idleAfter    = 5 * time.Second // without an entry; below LeaseTick, which needs the first deadline
	expiryLeases = 1024            // leases in one entry
)

// Ownership is an owner's view of its table at one moment. Its times are on the node's monotonic clock.
type Ownership struct {
	State   State // as of the last commit
	Term    uint64
	Level   uint64 // the cluster's feature level
	Now     time.Duration
	Applied time.Duration // when the last entry was applied
}

// Upkeep decides which entries the owner of a history table proposes as time passes: ticks and expiries. The entries
// check their own conditions, so a wrong estimate of the table's clock only wastes one. It is not safe for concurrent
// use.
type Upkeep struct {
	keys

	term     uint64
	started  bool          // this owner has proposed in the term, so that the table's clock runs
	clock    time.Duration // of the table, when it was last seen to move
	clockAt  time.Duration // on the node's clock
	calledAt time.Duration
	resumeAt time.Duration // of expiries

	// No lease has a deadline before from, and none is looked for before lookAt. Both are milliseconds on the table's
	// clock. Each renewal leaves a deleted key in SubDue, and from keeps a scan from visiting those again.
	from, lookAt int64
	// The table at the last look. A later entry may have set an earlier deadline than that look has found.
	looked  State
	applied time.Duration
}

// NewUpkeep returns the upkeep of a table.
func NewUpkeep(table api.TableID) *Upkeep { return &Upkeep{keys: newKeys(table)} }

// InjectDefect gives the upkeep a defect.
func (u *Upkeep) InjectDefect(d Defect) { u.defect = d }

// Pause holds expiries back, because renewals may have been held up until now.
func (u *Upkeep) Pause(now time.Duration) {
	if !defects.On(u.defect == NoPause) {
		u.resumeAt = now + ExpiryPause
	}
}

// Next returns the entry to propose, or nil. Once that entry is applied, call it again at once. If the proposal fails,
// call Pause.
func (u *Upkeep) Next(db Viewer, o Ownership) ([]byte, error) {
	if o.Term != u.term || o.Now-u.calledAt > stallAfter {
		u.Pause(o.Now)
	}
	switch {
	case o.Term != u.term:
		u.term = o.Term
		u.started = defects.On(u.defect == NoClockEntries)
		u.clock = o.State.Clock
		u.clockAt = o.Now
		u.lookAt = 0
	case o.State.Clock != u.clock:
		u.clock = o.State.Clock
		u.clockAt = min(o.Applied, o.Now)
	}
	if (o.State != u.looked || o.Applied != u.applied) && !defects.On(u.defect == KeepsFirstDeadline) {
		u.lookAt = min(u.lookAt, (u.looked.Clock + history.MinTTL*time.Second).Milliseconds())
	}
	u.calledAt = o.Now
	entry, err := u.choose(db, &o)
	if entry != nil && !u.started {
		u.started = true
		u.clockAt = o.Now
	}
	return entry, err
}

func (u *Upkeep) choose(db Viewer, o *Ownership) ([]byte, error) {
	idle := o.Now - u.clockAt
	due := o.State.tickDue(o.Level)
	leases := o.State.Leases > 0 && !o.State.Closed
	if leases && o.Now >= u.resumeAt {
		list, err := u.overdue(db, o)
		if err != nil {
			return nil, err
		}
		if len(list) > 0 {
			return expiryEntry(list), nil
		}
	}
	// The first entry of a term carries no time: the clock runs only from there.
	if u.clock+idle >= due || (leases && u.needsLeaseTick(idle)) || (!u.started && (leases || due != never)) {
		return TickEntryAt(o.Level), nil
	}
	return nil, nil
}

// needsLeaseTick reports whether a crash would prolong a lease by more than a small part of what it has left.
func (u *Upkeep) needsLeaseTick(idle time.Duration) bool {
	return idle >= LeaseTick && idle.Milliseconds() >= (u.lookAt-u.clock.Milliseconds())/leaseTicks
}

// overdue returns the first leases whose deadlines have passed.
func (u *Upkeep) overdue(db Viewer, o *Ownership) (list []overdue, err error) {
	idle := o.Now - u.clockAt
	now := (u.clock + idle).Milliseconds()
	if now <= u.lookAt {
		return nil, nil
	}
	// An idle table's first deadline holds until its next entry. Finding it may visit the deleted keys of all renewals.
	first := now + lookAhead.Milliseconds()
	if idle >= idleAfter {
		first = math.MaxInt64
	}
	err = u.eachDue(db, min(u.from, now), first, func(id history.LeaseID, l lease) error {
		first = min(first, l.deadline)
		if l.deadline >= now || len(list) == expiryLeases {
			return store.ErrStop
		}
		list = append(list, overdue{id, l.deadline})
		return nil
	})
	if err == nil {
		// An entry that is applied later sets deadlines beyond the clock of the last commit.
		u.from = min(first, u.clock.Milliseconds())
		u.lookAt = first
		u.looked = o.State
		u.applied = o.Applied
	}
	return list, err
}

// HandOverEntry returns the entry that an owner proposes before it hands a table over, or nil. The time since the last
// entry of a term is lost, which would prolong leases.
func HandOverEntry(s *State) []byte {
	if s.Leases == 0 || s.Closed {
		return nil
	}
	return TickEntry()
}
