package owner

import (
	"context"
	"errors"
	"fmt"
	"math"
	"sync"
	"time"

	"tidal/node/api"
	"tidal/node/internal/format/wire"
	"tidal/node/internal/state/mvcc"
	"tidal/node/internal/state/table"
	"tidal/node/internal/sys/quota"
	"tidal/node/kit/sleep"
)

// A small entry can make each replica of a history table write hundreds of megabytes: see mvcc.Growth. A replica cannot
// refuse a committed entry, so the owner proposes one only when the disks of all replicas have room for it.

const (
	ampleBytes    = 256 << 20              // headroom beyond all reservations from which a write is not measured
	freeBytes     = 1 << 10                // growth that needs no room: any entry writes about as much
	leastHeadroom = 256 << 10              // below this, smaller requests would not help for long
	reportDelay   = 600 * time.Millisecond // from a write until the headroom of all replicas shows it
	upkeepWait    = time.Second            // longest wait of a tick or an expiry
)

// SpaceOptions are a part of Options. Each may be nil.
type SpaceOptions struct {
	// Headroom returns the bytes that the deletes of history tables owned here may write on a node's disk.
	Headroom func(node string) int64
	// Level returns the cluster's feature level, which decides how much a compaction frees.
	Level func() uint64
	// Visible returns the test of whether a client may learn of a table, or nil if it may learn of all.
	Visible func(api.Principal) func(table string) bool
}

func (o *SpaceOptions) level() uint64 {
	if o.Level == nil {
		return wire.Level3
	}
	return o.Level()
}

// diskReservations holds the growth, by node, of the writes that the nodes' headroom does not show yet.
type diskReservations struct {
	mu sync.Mutex
	of map[string]int64
}

// disks holds the headroom of the nodes with a table's replicas.
type disks []disk

type disk struct {
	node     string
	headroom int64
}

func (t *Tables) disksOf(r *replica) disks {
	replicas := r.placement.Load().source.Replicas
	all := make(disks, len(replicas))
	for i := range replicas {
		all[i] = disk{replicas[i].Node, t.o.Space.Headroom(replicas[i].Node)}
	}
	return all
}

func (all disks) tightest() disk {
	least := disk{headroom: math.MaxInt64}
	for _, d := range all {
		if d.headroom < least.headroom {
			least = d
		}
	}
	return least
}

// take reserves bytes on all disks if that leaves each a margin. release ends the reservation.
func (c *diskReservations) take(all disks, bytes, margin int64) (release func(), ok bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, d := range all {
		if c.of[d.node]+bytes+margin > d.headroom {
			return nil, false
		}
	}
	c.addLocked(all, bytes)
	return func() {
		c.mu.Lock()
		defer c.mu.Unlock()
		c.addLocked(all, -bytes)
	}, true
}

func (c *diskReservations) addLocked(all disks, bytes int64) {
	if c.of == nil {
		c.of = map[string]int64{}
	}
	for _, d := range all {
		c.of[d.node] += bytes
	}
}

// reserveWorst reserves the most that a command can write, if the disks have ample room. Healthy disks thus cost no read.
func (t *Tables) reserveWorst(r *replica, c *wire.Command) (release func(), ok bool) {
	if t.o.Space.Headroom == nil || r.history() == nil {
		return func() {}, true
	}
	worst := mvcc.MaxGrowth(c)
	if worst == 0 {
		return func() {}, true
	}
	return t.reserved.take(t.disksOf(r), worst, ampleBytes)
}

// awaitSpace reserves a measured growth, and reports false if the disks have no room for it within some time.
func (t *Tables) awaitSpace(ctx context.Context, r *replica, growth int64, wait time.Duration) (done func(), ok bool) {
	if growth <= freeBytes {
		return func() {}, true
	}
	ctx, cancel := limitWait(ctx, wait)
	defer cancel()
	countDelay := sync.OnceFunc(func() { t.o.Meter.Delayed(quota.Disk) })
	for {
		release, taken := t.reserved.take(t.disksOf(r), growth, 0)
		if taken {
			return func() { time.AfterFunc(reportDelay, release) }, true
		}
		countDelay()
		if !sleep.For(ctx, busyPoll) {
			return nil, false
		}
	}
}

// reserveSpace waits until the replicas' disks have room for the growth of a client's write. Call done after its proposal.
func (t *Tables) reserveSpace(ctx context.Context, r *replica, c *wire.Command) (done func(), err error) {
	done, ok := t.reserveWorst(r, c)
	if ok {
		return done, nil
	}
	g, err := t.growthOf(r, c)
	if err != nil {
		return nil, err
	}
	wait := writeWait
	if isTooLarge(g, t.disksOf(r).tightest()) {
		wait = 0
	}
	done, ok = t.awaitSpace(ctx, r, g.Bytes, wait)
	if ok {
		return done, nil
	}
	// A refusal says that the write had no effect, so it must not be the repeat of one that an earlier owner committed.
	if err = t.confirm(ctx, r); err != nil {
		return nil, err
	}
	if r.table.Load().Knows(c.ID) {
		return func() {}, nil
	}
	t.o.Meter.Refused(quota.Disk)
	return nil, t.noRoomError(r, c.Op, g, t.disksOf(r).tightest())
}

func (t *Tables) growthOf(r *replica, c *wire.Command) (mvcc.Growth, error) {
	reader, err := table.OpenHistory(t.o.DB, r.info.ID)
	if errors.Is(err, table.ErrNoHistory) { // the replica was removed
		return mvcc.Growth{}, r.staleOwnerError(t.o.Node, r.state.Load())
	}
	if err != nil {
		return mvcc.Growth{}, err
	}
	g, err := reader.Growth(c)
	return g, errors.Join(err, reader.Close())
}

// isTooLarge reports whether a write does not fit a disk even alone, and its parts would.
func isTooLarge(g mvcc.Growth, d disk) bool {
	return g.Bytes > d.headroom && g.Rows > 1 && d.headroom >= leastHeadroom
}

func (t *Tables) noRoomError(r *replica, op api.Op, g mvcc.Growth, d disk) error {
	e := &api.Error{Message: fmt.Sprintf("the request may write %d KiB into the history of table %s, and the disk of node %s can take %d KiB at a time",
		g.Bytes>>10, r.info.Name, d.node, d.headroom>>10)}
	switch {
	case isTooLarge(g, d) && op == api.OpRevoke:
		e.Code = api.CodeTooLarge
		e.Hint = "delete the lease's rows first, in several requests"
	case isTooLarge(g, d):
		e.Code = api.CodeTooLarge
		e.Hint = "change fewer rows in one request, as `tidal rows remove --prefix` and `tidal rows load` do"
	case g.Bytes > d.headroom:
		e.Code = api.CodeDiskFull
		e.RetryAfter = 5 * time.Second
		e.Hint = "free the rows that are deleted so far with " + t.compactHint(r) + ", drop a table or enlarge the disk; then repeat the request"
	default:
		e.Code = api.CodeTooMany
		e.RetryAfter = time.Second
		e.Message = "too many deletes wait for space on the disks of table " + r.info.Name
	}
	return e
}

// proposeUpkeep proposes an entry of the upkeep when the disks have room for it.
func (t *Tables) proposeUpkeep(ctx context.Context, r *replica, entry []byte) error {
	c, err := wire.DecodeCommand(entry)
	if err != nil {
		return err
	}
	done, ok := t.reserveWorst(r, &c)
	switch {
	case ok:
	case c.Op == wire.OpExpire:
		entry, done, err = t.reserveExpiry(ctx, r, &c)
	default:
		done, err = t.reserveTick(ctx, r, &c)
	}
	if err != nil {
		return err
	}
	defer done()
	return t.proposeOwn(ctx, r, entry)
}

// reserveTick only delays a tick: trimming frees space.
func (t *Tables) reserveTick(ctx context.Context, r *replica, c *wire.Command) (done func(), err error) {
	g, err := t.growthOf(r, c)
	if err != nil {
		return nil, err
	}
	done, ok := t.awaitSpace(ctx, r, g.Bytes, upkeepWait)
	if !ok {
		return func() {}, nil
	}
	return done, nil
}

// reserveExpiry returns the part of an expiry that fits. The other leases expire late.
func (t *Tables) reserveExpiry(ctx context.Context, r *replica, c *wire.Command) (entry []byte, done func(), err error) {
	reader, err := table.OpenHistory(t.o.DB, r.info.ID)
	if err != nil {
		return nil, nil, err
	}
	entry, growth, err := reader.FitExpiry(c, max(t.disksOf(r).tightest().headroom, freeBytes))
	if err = errors.Join(err, reader.Close()); err != nil {
		return nil, nil, err
	}
	done, ok := t.awaitSpace(ctx, r, growth, upkeepWait)
	if !ok || entry == nil {
		return nil, nil, errors.New("the disks have no room for an expiry")
	}
	return entry, done, nil
}
