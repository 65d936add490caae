package compare

import (
	"cmp"
	"context"
	"errors"
	"math/rand/v2"
	"slices"
	"strconv"
	"time"

	"tidal/node/api"
	"tidal/node/internal/format/wire"
)

const (
	compareEvery = time.Hour   // between two comparisons of a table
	comparePoll  = time.Minute // between checks for due tables
	// compareTimeout is the time for one table: 56 GiB at owner.IdleRate. A comparison keeps obsolete files on the disk.
	compareTimeout = time.Hour
)

// comparison is the comparison state of a table that this node owns.
type comparison struct {
	due     time.Time
	applied uint64 // index at which all replicas last matched, or 0
}

// comparisons schedules the comparisons of owned tables. It is not safe for concurrent use.
type comparisons struct {
	every  time.Duration
	tables map[api.TableID]comparison
}

// due returns the owned tables to compare now. Random offsets spread them over the interval. A table
// without writes since its last match is skipped. While replicas move, a comparison waits for up to one
// interval, because the copy uses what the nodes can spare beside their clients.
func (c *comparisons) due(owned map[api.TableID]uint64, moving bool, now time.Time) []api.TableID {
	var out []api.TableID
	for id := range c.tables {
		if _, still := owned[id]; !still {
			delete(c.tables, id)
		}
	}
	for id, applied := range owned {
		t, known := c.tables[id]
		switch {
		case !known:
			t.due = now.Add(rand.N(c.every)) //nolint:gosec // jitter, not security
		case now.Before(t.due), moving && now.Before(t.due.Add(c.every)):
			continue
		case t.applied == applied:
			t.due = c.next(now)
		default:
			out = append(out, id)
			continue
		}
		c.tables[id] = t
	}
	return out
}

// done records a comparison. applied is the index at which all replicas matched, or 0.
func (c *comparisons) done(id api.TableID, applied uint64, now time.Time) {
	c.tables[id] = comparison{due: c.next(now), applied: applied}
}

// next returns the time of the next comparison, with 10% jitter.
func (c *comparisons) next(now time.Time) time.Time {
	return now.Add(c.every*9/10 + rand.N(c.every/5)) //nolint:gosec // as above
}

// Run periodically compares the replicas of each owned table, one table at a time, until ctx
// ends.
func (ck *Checker) Run(ctx context.Context) error {
	every := cmp.Or(ck.o.Every, compareEvery)
	c := comparisons{every: every, tables: map[api.TableID]comparison{}}
	tick := time.NewTicker(min(comparePoll, every/4))
	defer tick.Stop()
	for {
		select {
		case <-tick.C:
		case <-ctx.Done():
			return nil
		}
		owned := map[api.TableID]uint64{}
		for _, l := range ck.o.Replicas.All() {
			if l.State.Owns {
				owned[l.ID] = l.Applied
			}
		}
		moving := slices.ContainsFunc(ck.o.Metadata.View().Tables, (*wire.Table).Moving)
		for _, id := range c.due(owned, moving, time.Now()) {
			if ctx.Err() == nil {
				c.done(id, ck.compareTable(ctx, id), time.Now())
			}
		}
	}
}

// compareTable returns the index at which all replicas of a table matched, or 0 if one differed or
// did not answer.
func (ck *Checker) compareTable(ctx context.Context, id api.TableID) uint64 {
	info, ok := ck.o.Metadata.View().Table(id)
	if !ok {
		return 0
	}
	ctx, cancel := context.WithTimeout(ctx, compareTimeout)
	defer cancel()
	check, mark, err := ck.checkTable(ctx, info, true)
	switch {
	case err != nil:
		ck.o.Log.DebugContext(ctx, "the replicas of a table were not compared", "table", info.Name, "error", err)
		return 0
	case check.Count(api.ReplicaSame) == len(check.Replicas):
		return mark
	case errors.Is(ctx.Err(), context.DeadlineExceeded):
		ck.o.Log.WarnContext(ctx, "the comparison of a table's replicas timed out", "table", info.Name, "duration", compareTimeout)
	}
	return 0
}

// quarantine takes the replicas that differ from the majority out of service. Without a majority it does
// nothing, since the correct state is unknown.
func (ck *Checker) quarantine(ctx context.Context, info *wire.Table, check *api.TableCheck) {
	if check.Count(api.ReplicaSame) == 0 {
		return
	}
	for _, r := range check.Replicas {
		if r.State != api.ReplicaDiffers {
			continue
		}
		replica, err := strconv.ParseUint(r.ID, 16, 64)
		if err == nil {
			_, err = ck.askDigest(ctx, r.Node, wire.DigestCall{Kind: wire.DigestQuarantine, Table: info.ID, Replica: replica})
		}
		if err != nil {
			ck.o.Log.WarnContext(ctx, "a replica that differs is not fenced", "table", info.Name, "peer", r.Node, "error", err)
		}
	}
}
