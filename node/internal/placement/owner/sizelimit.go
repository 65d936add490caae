package owner

import (
	"context"
	"fmt"
	"math"
	"sync"
	"time"

	"tidal/node/api"
	"tidal/node/internal/format/history"
	"tidal/node/internal/state/mvcc"
	"tidal/node/internal/sys/quota"
	"tidal/node/internal/sys/trace"
	"tidal/node/kit/bytesize"
	"tidal/node/kit/sleep"
)

// A table's size limit counts keys and values, and not files: those are compressed, and keep deleted rows for a time that
// depends on other tables. The owner counts by walking the table, and adds the writes since then. That sum can only be too
// high, so walks are frequent only near the limit.

const (
	// ItemBytes is the overhead of each row, earlier row and lease, besides its key and value.
	ItemBytes = 64

	marginShare    = 20                     // writes go on during a count, up to this part of the limit beyond it
	firstCountWait = 250 * time.Millisecond // for which writes wait for a new owner's first count
	countPause     = 50 * time.Millisecond  // least time between two counts
	reportPause    = 2 * time.Second        // likewise, if only a report asks
	reportShare    = 50                     // counts for reports take one part in so much of the time

	// compactionMarker is the key that kube-apiserver writes before each compaction. Without it, a full table would
	// never compact itself.
	compactionMarker = "compact_rev_key"
)

// sizeCount is the result of one walk.
type sizeCount struct {
	rows, history, leases int64 // bytes that count against the limit
	compacted             int64 // history that waits to be trimmed
	hasMarker             bool  // Kubernetes compacts the table

	term, applied uint64 // at its start
	ended         int64  // sizeGauge.ended at its start
	at            time.Time
	took          time.Duration
}

func (c *sizeCount) used() int64 { return c.rows + c.history + c.leases }

// room returns the bytes that the table can still take. Compacted history frees its part of the limit at once, and its disk
// space only after mvcc.TrimDelay. Without a bound of its own, a client that compacts could fill the disk meanwhile.
func (c *sizeCount) room(limit int64) int64 { return min(limit-c.used(), 2*limit-c.used()-c.compacted) }

func (c *sizeCount) full(limit int64) bool { return c.room(limit) <= 0 }

// sizeGauge follows the size of a table on its owner.
type sizeGauge struct {
	mu              sync.Mutex
	count           *sizeCount    // the last one; nil before the first
	admitted, ended int64         // bytes of all writes that have begun, and of those that have ended
	counted         chan struct{} // closed when the wanted count ends; nil if none is wanted
	wantedAt        time.Time
	full            bool // as last announced
}

// countLocked returns the last count, or nil if the table has had another owner since.
func (g *sizeGauge) countLocked(term uint64) *sizeCount {
	if g.count == nil || g.count.term != term {
		return nil
	}
	return g.count
}

// admitSize returns once the table has room for a write. The caller calls done after the write.
func (t *Tables) admitSize(ctx context.Context, r *replica, req *api.Request, does effect) (done func(), err error) {
	if does.frees {
		return func() {}, nil
	}
	g := &r.size
	bytes := int64(req.Size() + does.adds*ItemBytes)
	limit := int64(t.limitsOf(r).Size)
	restores := req.Op == api.OpLoad || r.closedForRestore()
	if limit == 0 || restores || r.table.Load().Knows(req.ID) { // a repeat gets its first answer
		limit = math.MaxInt64
	} else if does.marksCompaction {
		limit *= 2
	}
	for begun := time.Now(); ; {
		counted, wait, err := t.tryAdmit(r, bytes, limit, begun)
		if err != nil {
			return nil, err
		}
		if counted == nil {
			break
		}
		t.o.Meter.Delayed(quota.Disk)
		trace.From(ctx).Enter(trace.Limit)
		if !sleep.OrWake(ctx, wait, counted) {
			return nil, t.countingError(r)
		}
	}
	return func() {
		g.mu.Lock()
		defer g.mu.Unlock()
		g.ended += bytes
	}, nil
}

// tryAdmit admits a write that has arrived at a time, refuses it, or returns the count that it should wait for.
func (t *Tables) tryAdmit(r *replica, bytes, limit int64, arrived time.Time) (counted <-chan struct{}, wait time.Duration, _ error) {
	g := &r.size
	g.mu.Lock()
	defer g.mu.Unlock()
	left := writeWait - time.Since(arrived)
	switch c := g.countLocked(r.state.Load().Term); {
	case limit == math.MaxInt64:
	case c == nil: // a change of the owner must refuse nothing, however long the count takes
		t.wantCountLocked(r)
		wait = min(firstCountWait-time.Since(g.wantedAt), left)
		if wait > 0 {
			return g.counted, wait, nil
		}
	case c.full(limit):
		begun := c.at.Add(-c.took)
		if c.applied == r.gauge.Applied.Load() || begun.After(arrived) {
			return nil, 0, t.fullError(r, c)
		}
		t.wantCountLocked(r) // the table has changed, perhaps by deletes
		if left < 2*c.took+countPause {
			return nil, 0, t.fullError(r, c)
		}
		return g.counted, left, nil
	case g.admitted-c.ended >= c.room(limit)+limit/marginShare:
		t.wantCountLocked(r)
		if left <= 0 {
			return nil, 0, t.countingError(r)
		}
		return g.counted, left, nil
	case g.admitted-c.ended >= c.room(limit)/2: // early, so that overwrites need not wait for it
		t.wantCountLocked(r)
	}
	g.admitted += bytes
	return nil, 0, nil
}

func (t *Tables) countingError(r *replica) error {
	t.o.Meter.Refused(quota.Disk)
	return &api.Error{
		Code: api.CodeTooMany, Limited: true, RetryAfter: time.Second,
		Message: "table " + r.info.Name + " is near its size limit, and is being measured",
		Hint:    "the request had no effect: retry it later; `tidal tables usage " + r.info.Name + "` shows what fills the table",
	}
}

func (t *Tables) fullError(r *replica, c *sizeCount) error {
	name := r.info.Name
	limit := int64(t.limitsOf(r).Size)
	e := &api.Error{
		Code: api.CodeTableFull, Limited: true, RetryAfter: 5 * time.Second,
		Message: fmt.Sprintf("table %s is at its size limit of %s: its rows take %s", name, bytesize.Text(limit), bytesize.Text(c.rows)),
	}
	remedy := "delete rows"
	compact := t.compactHint(r)
	switch {
	case c.used() < limit:
		e.Message += fmt.Sprintf(", and %s of compacted history are not freed yet", bytesize.Text(c.compacted))
		remedy = "wait for up to 2 minutes"
	case c.leases > max(c.rows, c.history):
		e.Message += fmt.Sprintf(", their history %s, and its %d leases %s", bytesize.Text(c.history), c.leases/ItemBytes, bytesize.Text(c.leases))
		remedy = "revoke leases, which `tidal leases list " + name + "` shows"
	case r.history() != nil && c.rows < c.history:
		e.Message += ", and their history " + bytesize.Text(c.history)
		remedy = "discard the history with " + compact
	case r.history() != nil:
		e.Message += ", and their history " + bytesize.Text(c.history)
		remedy = "delete rows and then discard the history with " + compact
	}
	e.Hint = fmt.Sprintf("%s, or raise the limit with `tidal tables limit %[2]s --size SIZE`; `tidal tables usage %[2]s` shows what fills it", remedy, name)
	return e
}

// compactHint returns the commands that free a table's history.
func (t *Tables) compactHint(r *replica) string {
	compact := "`tidal tables compact " + r.info.Name + "`"
	if t.limitsOf(r).Keep > 0 {
		return "`tidal tables history " + r.info.Name + " --keep 0` and " + compact
	}
	return compact
}

// marksCompaction reports whether all that a transaction puts is the compactionMarker.
func marksCompaction(t *history.Txn) bool {
	const longest = 32 // its value is a revision
	return !t.Any(func(op history.Op) bool {
		return op.Put != nil && (op.Put.Key != compactionMarker || len(op.Put.Value) > longest)
	})
}

// wantCountLocked has the table counted, unless that is under way. The caller holds the gauge's lock.
func (t *Tables) wantCountLocked(r *replica) {
	if r.size.counted != nil {
		return
	}
	r.size.counted = make(chan struct{})
	r.size.wantedAt = time.Now()
	t.uncounted.mu.Lock()
	defer t.uncounted.mu.Unlock()
	t.uncounted.replicas = append(t.uncounted.replicas, r)
	t.uncounted.added.Fire()
}

// countSizes runs the counts that are wanted, until ctx ends.
func (t *Tables) countSizes(ctx context.Context) {
	var running sync.WaitGroup
	defer running.Wait()
	for {
		added := t.uncounted.added.Wait()
		t.uncounted.mu.Lock()
		wanted := t.uncounted.replicas
		t.uncounted.replicas = nil
		t.uncounted.mu.Unlock()
		for _, r := range wanted {
			running.Go(func() { t.countSize(ctx, r) })
		}
		select {
		case <-added:
		case <-ctx.Done():
			return
		}
	}
}

func (t *Tables) countSize(ctx context.Context, r *replica) {
	g := &r.size
	g.mu.Lock()
	last := g.count
	g.mu.Unlock()
	if last != nil {
		sleep.For(ctx, time.Until(last.at.Add(max(countPause, last.took))))
	}

	c := t.walkSize(ctx, r)
	if c != nil && t.crowdsKubernetes(r, c) {
		limited, cancel := context.WithTimeout(ctx, upkeepTimeout)
		err := t.releaseKept(limited, r)
		cancel()
		if err == nil { // Otherwise the next count tries again.
			c = t.walkSize(ctx, r)
		}
	}

	if t.endCount(r, c) && t.o.OnFull != nil {
		t.o.OnFull(r.info.Name)
	}
}

// walkSize counts a table. It returns nil after a failure.
func (t *Tables) walkSize(ctx context.Context, r *replica) *sizeCount {
	g := &r.size
	g.mu.Lock()
	c := &sizeCount{term: r.state.Load().Term, applied: r.gauge.Applied.Load(), ended: g.ended}
	g.mu.Unlock()
	// a leader that does not own the table yet lacks entries
	owned := r.state.Load().Owns
	begun := time.Now()
	leases, err := t.walk(ctx, r, 0, c.add)
	c.leases = leases * ItemBytes
	c.at = time.Now()
	c.took = c.at.Sub(begun)
	if err != nil || !owned { // the store reports its own failures
		sleep.For(ctx, countPause)
		return nil
	}
	return c
}

func (c *sizeCount) add(use *mvcc.KeyUse) error {
	if use.Current {
		c.rows += use.Bytes + ItemBytes
		c.hasMarker = c.hasMarker || string(use.Key) == compactionMarker
	}
	c.history += use.History + use.Versions*ItemBytes
	c.compacted += use.Compacted
	return nil
}

// endCount publishes a count, which is nil after a failure. It reports whether the table has become full.
func (t *Tables) endCount(r *replica, c *sizeCount) (filled bool) {
	g := &r.size
	limit := int64(t.limitsOf(r).Size)
	g.mu.Lock()
	defer g.mu.Unlock()
	close(g.counted)
	g.counted = nil
	if c == nil {
		return false
	}
	was := g.full
	g.count = c
	g.full = limit > 0 && c.full(limit)
	return g.full && !was
}

// reportSize adds the last count to the usage of a table that is owned here, and keeps that count recent.
func (t *Tables) reportSize(r *replica, out *api.TableUsage) {
	limit := int64(t.limitsOf(r).Size)
	r.size.mu.Lock()
	defer r.size.mu.Unlock()
	c := r.size.countLocked(r.state.Load().Term)
	if c == nil || (c.applied != r.gauge.Applied.Load() && time.Since(c.at) >= max(reportPause, reportShare*c.took)) {
		t.wantCountLocked(r)
	}
	if c != nil {
		out.Used = new(uint64(c.used()))
		out.Full = c.full(limit)
	}
}
