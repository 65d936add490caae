package owner

import (
	"context"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sync/semaphore"

	"tidal/node/api"
	"tidal/node/internal/disk/store"
	"tidal/node/internal/raft/rafthost"
	"tidal/node/internal/sys/quota"
	"tidal/node/kit/sleep"
)

const (
	replicationBytes = 6 << 20               // bytes of large writes that a node replicates at a time
	busyPoll         = 10 * time.Millisecond // between checks of the backlog
	minorityWait     = time.Second           // longest wait for a replica that the quorum does not need
)

const backlogHint = "retry later; that node's disk is slow, or many clients are connecting to it"

// replicationLimiter bounds the large writes that a node has in replication. A write that waits here can
// still be refused with a known outcome; in the log it can only time out, and it delays the
// small writes and raft messages behind it.
type replicationLimiter struct {
	free  *semaphore.Weighted
	meter *quota.Meter
}

func newReplicationLimiter(meter *quota.Meter) replicationLimiter {
	return replicationLimiter{semaphore.NewWeighted(replicationBytes), meter}
}

// acquire takes n units, and reports false if ctx ends first. It calls countDelay before it waits.
func acquire(ctx context.Context, free *semaphore.Weighted, n int64, countDelay func()) bool {
	if ctx.Err() == nil && free.TryAcquire(n) {
		return true
	}
	countDelay()
	return free.Acquire(ctx, n) == nil
}

// backlog reports whether the database of any replica of a table is behind, and whether a write depends on one.
type backlog func() (some, needed bool)

// admit waits for space in the limiter, in order of arrival, and returns the function that ends the write.
// overdue counts the table's writes that take over writeWait: a stuck table is refused, which leaves the limiter to the
// others.
func (w replicationLimiter) admit(ctx context.Context, overdue *atomic.Int32, bytes int, behind backlog) (done func(), ok bool) {
	if bytes < quota.LargeWrite {
		return func() {}, true
	}
	ctx, cancel := limitWait(ctx, writeWait)
	defer cancel()
	n := int64(min(bytes, replicationBytes))
	if !acquire(ctx, w.free, n, func() { w.meter.Delayed(quota.Replication) }) {
		return nil, false
	}
	if overdue.Load() > 0 || !awaitDisks(ctx, w.meter, behind) {
		w.free.Release(n)
		return nil, false
	}
	timer := time.AfterFunc(writeWait, func() {
		overdue.Add(1)
		w.free.Release(n)
	})
	return func() {
		if timer.Stop() {
			w.free.Release(n)
		} else {
			overdue.Add(-1)
		}
	}, true
}

// awaitDisks waits until the replicas' databases have no backlog, and reports false if ctx ends first. Large writes
// thus do not drive a replica to the point at which it refuses all entries. A slow minority only delays them.
func awaitDisks(ctx context.Context, meter *quota.Meter, behind backlog) bool {
	countDelay := sync.OnceFunc(func() { meter.Delayed(quota.Disk) })
	for begun := time.Now(); ; {
		if some, needed := behind(); !needed && (!some || time.Since(begun) >= minorityWait) {
			return true
		}
		countDelay()
		if !sleep.For(ctx, busyPoll) {
			return false
		}
	}
}

// backlog is the backlog of a table that this node owns.
func (t *Tables) backlog(id api.TableID) (some, needed bool) {
	if own := t.o.DB.Load() >= store.LoadBusy; own || t.o.Backlog == nil {
		return own, own
	}
	return t.o.Backlog(id)
}

// notAdmitted returns the refusal of a large write, with its cause.
func (t *Tables) notAdmitted(r *replica) error {
	switch some, _ := t.backlog(r.info.ID); {
	case t.o.DB.Load() >= store.LoadBusy:
		return t.refusal(r, rafthost.ErrSlowDisk)
	case some:
		t.o.Meter.Refused(quota.Disk)
		return &api.Error{
			Code: api.CodeTooMany, RetryAfter: writeWait, Hint: backlogHint,
			Message: "the database of another replica of table " + r.info.Name + " does not keep up with the writes",
		}
	}
	return t.refusal(r, rafthost.ErrBusy)
}
