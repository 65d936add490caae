package store

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math"
	"slices"
	"time"

	"github.com/cockroachdb/pebble/v2"

	"tidal/node/kit/sleep"
)

// Pebble frees obsolete data as a side effect of further writes: it flushes a full memtable, and compacts a full level.
// After deletes there may be no further writes, and a full disk takes none. The reclaimer flushes and compacts where
// that frees enough. It judges by the files, so it also finds what a restart or a failure has left.

const (
	reclaimPoll = time.Second
	quietAfter  = 3 * time.Second  // without a write to a row, the database is quiet
	maxBackoff  = 2 * time.Minute  // after a flush that has freed nothing
	failedPause = 30 * time.Second // before a failed compaction is repeated
	moreRoom    = 1 << 20          // further free bytes that end failedPause
	readRate    = 64 << 20         // bytes a second; a compaction that drops all rows has no output to pace
	scarceSpace = 1 << 30          // free bytes below which files are always cut: see cutFiles
	dropBytes   = 1 << 20          // least size of a removed group: Reclaim may have taken its files, and a WAL may have its rows
	maxChanges  = 16 << 10         // keyspaces in the changeLog that force a flush
)

// effort holds the thresholds of a round of the reclaimer.
type effort struct {
	interval time.Duration // least time since the last round
	flush    int64         // least bytes that a flush must make obsolete
	gain     int64         // least bytes that a compaction must free
	ratio    int64         // most bytes that a compaction may read for each one that it frees
}

func fullEffort() effort  { return effort{time.Second, 64 << 10, 64 << 10, 256} }
func quietEffort() effort { return effort{3 * time.Second, 1 << 20, 1 << 20, 8} }
func busyEffort() effort  { return effort{30 * time.Second, 8 << 20, 1 << 20, 8} }

func (e effort) worth(g garbage) bool { return g.gain >= e.gain && g.gain*e.ratio >= g.cost }

// reclaimer is the state of RunReclaim.
type reclaimer struct {
	db      *DB
	ended   time.Time     // of the last round
	flushed time.Time     // of the last flush
	backoff time.Duration // time since then in which only deletes cause another, unless the disk is full
	owed    bool          // the files may hold garbage that no entry of the changeLog points to
	seen    reclaimInput  // of the last complete round
	failed  time.Time     // of the last compaction that failed
	room    int64         // free bytes before the first failed compaction of the last round
	cutAt   uint64        // commits at the last cutFiles for scarce space; 0: space is not scarce
	purgeAt time.Time     // earliest start of the next purge
}

// reclaimInput tells rounds apart: another one with the same input would find nothing.
type reclaimInput struct {
	effort           effort
	commits, excised uint64
	backingOff       bool
}

// RunReclaim frees the space of deleted and overwritten data until ctx ends. Unless the disk is full, it works only
// while few writes arrive. It also purges the ranges where such data slows views down. It needs Options.Paced.
func (d *DB) RunReclaim(ctx context.Context) error {
	r := &reclaimer{db: d, ended: time.Now(), owed: true}
	for sleep.For(ctx, reclaimPoll) {
		if err := errors.Join(r.watchSpace(), r.poll(ctx), r.purge(ctx)); err != nil && ctx.Err() == nil {
			d.events.backgroundError(err)
		}
	}
	return nil
}

func (r *reclaimer) free() int64 {
	if s, known, _ := SpaceOf(r.db.fs, r.db.dir); known { // the node's own check logs the error
		return s.Free
	}
	return math.MaxInt64
}

// watchSpace keeps files narrow while space is scarce, so that their compactions still fit when the disk is full.
func (r *reclaimer) watchSpace() error {
	free := r.free()
	commits := r.db.changes.commits.Load() + 1
	if free >= scarceSpace {
		r.cutAt = 0
		r.db.bulk.setCuts(nil)
		return nil
	}
	if commits == r.cutAt {
		return nil
	}
	l, err := r.db.levels()
	if err == nil {
		r.cutAt = commits
		r.db.cutFiles(l, free)
	}
	return err
}

// effort returns the thresholds that apply now, or false if other work comes first.
func (r *reclaimer) effort() (effort, bool) {
	switch p := r.db.pacer; {
	case p.scheduler.held() || r.db.Load() >= LoadHeavy:
		return effort{}, false
	case p.diskFull():
		return fullEffort(), true
	case within(r.db.changes.rowAt.Load(), quietAfter):
		return busyEffort(), p.calm()
	default:
		return quietEffort(), p.calm()
	}
}

func (r *reclaimer) backingOff() bool {
	return time.Since(r.flushed) < r.backoff && !r.db.pacer.diskFull()
}

// poll runs a round if one is due.
func (r *reclaimer) poll(ctx context.Context) error {
	e, may := r.effort()
	in := reclaimInput{e, r.db.changes.commits.Load(), r.db.changes.excised.Load(), r.backingOff()}
	retry := !r.failed.IsZero() && (time.Since(r.failed) >= failedPause || r.free()-r.room >= moreRoom)
	if !may || time.Since(r.ended) < e.interval || (in == r.seen && !retry) {
		return nil
	}
	r.owed = r.owed || retry || in.excised != r.seen.excised
	r.failed = time.Time{}
	complete, err := r.round(ctx, e)
	r.ended = time.Now()
	r.owed = !complete
	if complete {
		r.seen = in
	}
	return err
}

// round flushes if that frees enough, and then compacts. It reports whether it has left nothing out.
func (r *reclaimer) round(ctx context.Context, e effort) (complete bool, err error) {
	d := r.db
	l, err := d.levels()
	if err != nil {
		return false, err
	}
	before := sizeOf(l.from(0))
	deleted, other, err := r.unflushedGarbage(l, e)
	if err != nil {
		return false, err
	}
	// Deletes in a history table write more than they free, and wait for the space that WALs and memtables tie up.
	dropWALs := e == fullEffort() && max(deleted, d.Unflushed()) >= dropBytes
	flush := dropWALs || deleted >= e.flush || (deleted+other >= e.flush && !r.backingOff()) || d.changes.len() > maxChanges
	if !flush && !r.owed && e == busyEffort() {
		return true, nil
	}
	d.cutFiles(l, r.free())
	excised := slices.DeleteFunc(d.excisedGarbage(l), func(g garbage) bool { return !e.worth(g) })
	flush = flush || len(excised) > 0
	if flush {
		obsolete := d.walFiles()
		if err = r.flush(ctx, excised); err != nil {
			return false, err
		}
		if dropWALs {
			d.removeWALs(obsolete)
		}
	}
	if !r.compactEach(ctx, excised) {
		return false, nil
	}
	if l, complete, err = r.compactAll(ctx, e); complete && flush {
		// A set may overwrite nothing, so a steady workload could cause a useless flush in every round.
		r.backoff = min(max(2*r.backoff, e.interval), maxBackoff)
		if before-sizeOf(l.from(0)) >= e.flush {
			r.backoff = 0
		}
	}
	return complete, err
}

// unflushedGarbage estimates the bytes that the changes since the reclaimer's last flush have made obsolete: by
// deleting rows and groups, and by overwriting rows and truncating logs. While writes go on, their own size is
// subtracted, because pebble's compactions keep up with data that does not shrink.
func (r *reclaimer) unflushedGarbage(l levels, e effort) (deleted, other int64, err error) {
	for _, c := range r.db.changes.list() {
		if c.holdsRows() {
			c.lo = GroupKey(c.group, c.sub)
			c.hi = GroupEnd(c.group, c.sub)
		}
		usage, err := r.db.DiskUsage(c.lo, c.hi)
		if err != nil {
			return 0, 0, err
		}
		if e != busyEffort() {
			c.bytes = 0
		}
		switch stored := int64(usage); {
		case c.sub == 0:
			deleted += max(stored, dropBytes)
		case c.holdsRows():
			files := l.overlapping(0, c.lo, c.hi)
			byDeletes := max(min(stored, shadowed(c.deletes, files))-c.bytes, 0)
			deleted += byDeletes
			other += max(min(stored, shadowed(c.deletes+c.sets, files))-c.bytes-byDeletes, 0)
		default:
			other += stored
		}
	}
	return deleted, other, nil
}

// flush writes the memtables to files, with a deletion of each key of the garbage.
func (r *reclaimer) flush(ctx context.Context, excised []garbage) error {
	for _, g := range excised {
		if err := r.db.db.Delete(g.key, pebble.NoSync); err != nil {
			return fmt.Errorf("mark a file for compaction: %w", err)
		}
	}
	r.db.changes.clear()
	r.flushed = time.Now()
	done, err := r.db.db.AsyncFlush()
	if err != nil {
		return fmt.Errorf("flush the database: %w", err)
	}
	select {
	case <-done:
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}

// compactEach compacts some garbage in order, and returns false if the round must end.
func (r *reclaimer) compactEach(ctx context.Context, all []garbage) bool {
	for _, g := range all {
		if !r.compact(ctx, g) {
			return false
		}
	}
	return true
}

// compactAll compacts the files that are worth it, the most profitable first, and returns the files that remain. It
// ignores those of later flushes, so that it ends.
func (r *reclaimer) compactAll(ctx context.Context, e effort) (l levels, complete bool, err error) {
	var newest pebble.SeqNum
	for tried := map[filePlace]bool{}; ; {
		if l, err = r.db.levels(); err != nil {
			return nil, false, err
		}
		if len(tried) == 0 {
			for _, f := range l.from(0) {
				newest = max(newest, f.LargestSeqNum)
			}
		}
		all, known := l.garbage(newest)
		if !known && len(tried) == 0 {
			// With the statistics, pebble drops the files that a deleted range covers without reading them.
			return l, false, nil
		}
		all = slices.DeleteFunc(all, func(g garbage) bool { return tried[g.file] || !e.worth(g) })
		if len(all) == 0 {
			return l, known, nil
		}
		best := slices.MaxFunc(all, func(a, b garbage) int {
			return cmp.Compare(float64(a.gain)/float64(a.cost), float64(b.gain)/float64(b.cost))
		})
		tried[best.file] = true
		if !r.compact(ctx, best) || r.outdated(l, e, best.cost) {
			return l, false, nil
		}
	}
}

// outdated reports whether a round should begin again: the disk has filled or has space again, or more than some bytes
// were deleted meanwhile, which further compactions would copy.
func (r *reclaimer) outdated(l levels, e effort, bytes int64) bool {
	now, _ := r.effort()
	if now != e && (now == fullEffort() || e == fullEffort()) {
		return true
	}
	deleted, _, err := r.unflushedGarbage(l, now)
	return err != nil || (now != busyEffort() && deleted > max(bytes, now.flush))
}

// compact compacts the files that hold the key of some garbage, down to the last level. It returns false if the round
// must end. After a failure, which pebble reports, the round goes on: other compactions may make room for this one.
func (r *reclaimer) compact(ctx context.Context, g garbage) bool {
	if _, may := r.effort(); !may {
		return false
	}
	room := r.free()
	obsolete := r.db.obsoleteBytes()
	if r.db.db.Compact(ctx, g.key, append(slices.Clip(g.key), 0), false) != nil {
		if r.failed.IsZero() {
			r.room = room
		}
		r.failed = time.Now()
	}
	if r.db.pacer.diskFull() {
		return r.awaitDeletions(ctx, obsolete)
	}
	return sleep.For(ctx, min(time.Duration(g.cost/(readRate/1000))*time.Millisecond, reclaimPoll))
}

// awaitDeletions waits until at most some bytes of obsolete sstables remain, and returns false if ctx ends. Pebble deletes
// the input of a compaction in the background, and the next one needs that room. The wait is bounded, because an
// iterator can keep the files.
func (r *reclaimer) awaitDeletions(ctx context.Context, most uint64) bool {
	for begun := time.Now(); ctx.Err() == nil && r.db.obsoleteBytes() > most && time.Since(begun) < reclaimPoll; {
		sleep.For(ctx, pauseStep)
	}
	return ctx.Err() == nil
}

// obsoleteBytes returns the size of the sstables that were replaced and are still on the disk.
func (d *DB) obsoleteBytes() uint64 {
	tables := d.db.Metrics().Table
	return tables.ObsoleteSize + tables.ZombieSize
}
