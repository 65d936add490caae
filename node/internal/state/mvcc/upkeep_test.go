package mvcc_test

import (
	"testing"
	"time"

	"tidal/node/api"
	"tidal/node/internal/disk/store"
	"tidal/node/internal/format/wire"
	"tidal/node/internal/state/mvcc"
)

// ownedTable is a table with its upkeep, from the start of a term.
type ownedTable struct {
	*testTable

	upkeep         *mvcc.Upkeep
	now, applied   time.Duration
	entries, views int
}

func newOwnedTable(t *testing.T) *ownedTable {
	t.Helper()
	return &ownedTable{testTable: newTable(t), upkeep: mvcc.NewUpkeep(tableID)}
}

func (x *ownedTable) View(lo, hi []byte) (*store.View, error) {
	x.views++
	return x.db.View(lo, hi)
}

// propose applies an entry with the time since the last one. The first of a term carries none.
func (x *ownedTable) propose(c wire.Command) {
	if x.entries > 0 {
		x.w.Advance(x.now - x.applied)
	}
	x.must(c)
	x.applied = x.now
	x.entries++
}

// run does the upkeep for some time.
func (x *ownedTable) run(d time.Duration) {
	for end := x.now + d; x.now < end; {
		data, err := x.upkeep.Next(x, mvcc.Ownership{State: x.w.State(), Term: 1, Now: x.now, Applied: x.applied})
		x.check(err)
		if data != nil {
			x.propose(entry(data))
		} else {
			x.now += mvcc.UpkeepEvery
		}
	}
}

// expiresOnTime grants a lease, and checks that it ends right after its TTL.
func (x *ownedTable) expiresOnTime(ttl time.Duration) {
	x.Helper()
	others := x.w.State().Leases
	x.propose(lease(api.OpGrant, 2, int64(ttl.Seconds())))
	x.run(ttl)
	before := x.w.State().Leases - others
	x.run(2 * mvcc.UpkeepEvery)
	if after := x.w.State().Leases - others; before != 1 || after != 0 {
		x.Errorf("%d leases just before a TTL of %v, and %d just after", before, ttl, after)
	}
}

func TestLongLeaseNeedsFewTicksAndACrashProlongsItLittle(t *testing.T) {
	t.Parallel()
	x := newOwnedTable(t)
	x.propose(lease(api.OpGrant, 1, 3600))
	for x.now < 30*time.Minute {
		x.run(time.Second)
		if lost := x.now - x.w.State().Clock; lost > time.Hour/20+time.Second {
			t.Fatalf("a crash after %v would lose %v", x.now, lost)
		}
	}
	if x.entries > 20 || x.views > 100 {
		t.Errorf("%d entries and %d reads in half an hour", x.entries, x.views)
	}
}

func TestLongLeaseExpiresOnTime(t *testing.T) {
	t.Parallel()
	newOwnedTable(t).expiresOnTime(time.Hour)
}

func TestShortLeaseExpiresOnTimeBesideALongOne(t *testing.T) {
	t.Parallel()
	for _, idle := range []struct{ before, between time.Duration }{{0, time.Minute}, {45 * time.Second, time.Second}} {
		x := newOwnedTable(t)
		x.run(idle.before)
		x.propose(lease(api.OpGrant, 1, 3600))
		x.run(idle.between)
		x.expiresOnTime(2 * time.Second)
	}
}

func TestExpiryThatAnOwnerProposesEarlyEndsNoLease(t *testing.T) {
	t.Parallel()
	x := newOwnedTable(t)
	x.propose(lease(api.OpGrant, 2, 5))
	for early := time.Duration(0); early < 10*time.Second; early += mvcc.UpkeepEvery {
		data, err := x.upkeep.Next(x, mvcc.Ownership{State: x.w.State(), Term: 1, Now: early})
		x.check(err)
		if data != nil && entry(data).Op == wire.OpExpire {
			x.must(entry(data)) // the table's clock has not moved
			if x.w.State().Leases != 1 {
				t.Error("the lease has ended")
			}
			return
		}
	}
	t.Error("the owner has proposed no expiry")
}
