package space

import (
	"context"
	"fmt"
	"log/slog"
	"math"
	"path/filepath"
	"sync/atomic"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"tidal/node/api"
	"tidal/node/config"
	"tidal/node/internal/disk/store"
	"tidal/node/internal/sys/notify"
)

// Settings for polling the free disk space.
const (
	poll         = 250 * time.Millisecond
	slowPoll     = time.Second // while more than plenty is free beyond the reserve
	plenty       = 16 << 30    // more bytes than a disk can write in slowPoll
	ballastRetry = time.Minute // after a failure to create the ballast
)

const (
	maxFloor  = 1 << 30 // half of the largest automatic reserve
	rowCopies = 4       // a row can be in the WAL, the raft log, an sstable and a compaction's output at once
	// pastCopies is rowCopies for what a delete writes into a table's history, which is not in the raft log.
	pastCopies = rowCopies - 1
)

// Monitor tracks the free space on the node's disk. Below the reserve the disk counts as full: the
// node hands its tables over and accepts no rows. If space keeps shrinking, the ballast file is
// deleted so that votes and compactions can still be written. It is safe for concurrent use.
type Monitor struct {
	config    config.Config
	disk      vfs.FS
	log       *slog.Logger
	largest   func() (tables, remedy string)
	ballast   store.Ballast // Size is unset: measure computes it
	total     atomic.Int64  // 0 if the file system reports no size
	free      atomic.Int64
	reserve   atomic.Int64
	full      atomic.Bool
	spare     atomic.Int64 // bytes of rows that Spare grants until the next check
	refusals  refusals
	size      atomic.Int64  // of the ballast
	held      atomic.Bool   // the ballast exists
	failed    time.Time     // last failure to create the ballast
	lastError string        // of the last check, or ""
	exhausted chan struct{} // signals a write that found no space; capacity 1
}

// New returns a Monitor of a node's data directory, with a first measurement.
func New(c config.Config, disk vfs.FS, log *slog.Logger) *Monitor {
	s := &Monitor{config: c, disk: disk, log: log, exhausted: make(chan struct{}, 1)}
	s.ballast = store.Ballast{Disk: disk, Path: filepath.Join(c.Node.Data, "BALLAST")}
	s.full.Store(s.check())
	return s
}

// SetLog replaces the logger. It must be called before Watch.
func (s *Monitor) SetLog(log *slog.Logger) { s.log = log }

// SetLargest sets the source of the largest tables and the remedy, for the log. It must be called before Watch.
func (s *Monitor) SetLargest(largest func() (tables, remedy string)) { s.largest = largest }

// Full reports whether the disk is full.
func (s *Monitor) Full() bool { return s.full.Load() }

// floor returns the free bytes that nothing on a way out of a full disk may use.
func floor(reserve int64) int64 { return min(reserve/2, maxFloor) }

// Spare reports whether a full disk can take more bytes of rows without falling below its floor, and counts them.
func (s *Monitor) Spare(bytes int) bool {
	left := s.spare.Load()
	return left >= int64(bytes) && s.spare.CompareAndSwap(left, left-int64(bytes))
}

// Headroom returns the bytes that deletes may write into the history of tables, given those that flushes have yet to
// write. They are the way out of a full disk, so they may use half of the floor.
func (s *Monitor) Headroom(unflushed int64) int64 {
	if s.total.Load() == 0 { // the file system reports no size
		return math.MaxInt64
	}
	return max(s.free.Load()-floor(s.reserve.Load())/2-unflushed, 0) / pastCopies
}

// Room returns the bytes that the disk can take before it is full, less those of the snapshots that wait for space.
func (s *Monitor) Room() int64 {
	if s.total.Load() == 0 { // the file system reports no size
		return math.MaxInt64
	}
	room := s.free.Load() - s.reserve.Load()
	for _, w := range s.Waiting() {
		room -= int64(w.Bytes)
	}
	return max(room, 0)
}

// policy decides whether the disk is full, and whether to drop or create the ballast. A full disk
// recovers at 125% of the reserve. The ballast is dropped below 25%, and created again if that
// leaves at least 125%.
func policy(free, reserve, ballast int64, was bool) (full, drop, fill bool) {
	back := recovery(reserve)
	full = free < reserve || (was && free < back)
	return full, free < reserve/4, !full && free >= back+ballast
}

// recovery returns the free bytes at which a full disk has space again.
func recovery(reserve int64) int64 { return reserve + reserve/4 }

// check calls measure and logs each new error once. An error is not fatal: the disk may well have space.
func (s *Monitor) check() (full bool) {
	full, err := s.measure()
	trouble := ""
	if err != nil {
		trouble = err.Error()
	}
	switch {
	case trouble == s.lastError:
	case err != nil:
		s.log.Warn("the space on the disk is not known", "error", err)
	default:
		s.log.Info("the space on the disk is known again", "free", s.free.Load())
	}
	s.lastError = trouble
	return full
}

// measure reads the free space, adjusts the ballast, and reports whether the disk is full. If the
// space is unknown, the previous state holds.
func (s *Monitor) measure() (full bool, err error) {
	now, known, err := store.SpaceOf(s.disk, s.config.Node.Data)
	if err != nil || !known {
		return s.full.Load(), err
	}
	size, reserve := s.config.Disk.Sizes(now.Total)
	ballast := s.ballast // a copy: OnNoSpace may use it concurrently
	ballast.Size = size
	s.size.Store(size)
	s.total.Store(now.Total)
	s.free.Store(now.Free)
	s.reserve.Store(reserve)
	s.spare.Store((now.Free - floor(reserve)) / rowCopies)
	full, drop, fill := policy(now.Free, reserve, size, s.full.Load())
	switch {
	case drop:
		if err := s.drop(now.Free); err != nil {
			return full, err
		}
	case fill && !s.held.Load() && time.Since(s.failed) >= ballastRetry:
		if err := ballast.Fill(); err != nil {
			s.failed = time.Now()
			s.log.Warn("no ballast", "error", err)
		}
	}
	s.held.Store(size > 0 && ballast.There())
	return full, nil
}

// drop deletes the ballast if it exists. free is only logged.
func (s *Monitor) drop(free int64) error {
	dropped, err := s.ballast.Drop()
	if dropped && err == nil {
		s.log.Warn("the ballast is gone: the disk has no other space left", "free", free, "ballast", s.size.Load())
	}
	return err
}

// OnNoSpace drops the ballast when the database runs out of space between two checks.
func (s *Monitor) OnNoSpace() {
	if err := s.drop(0); err != nil {
		s.log.Warn("a write found no space, and the ballast could not be deleted", "error", err)
	}
	select {
	case s.exhausted <- struct{}{}:
	default:
	}
}

// Watch polls the disk until ctx ends or verify fails, and calls setFull on each change. verify precedes each
// check, because a check may write to the data directory.
func (s *Monitor) Watch(ctx context.Context, verify func() error, setFull func(bool)) error {
	every := poll
	if s.full.Load() {
		s.logFull(ctx)
	}
	for {
		select {
		case <-ctx.Done():
			return nil
		case <-notify.Tick(every):
		case <-s.exhausted: // check before more rows are accepted
		}
		if err := verify(); err != nil {
			return err
		}
		full := s.check()
		switch was := s.full.Load(); {
		case full && !was:
			s.full.Store(true)
			setFull(true)
			s.logFull(ctx)
		case !full && was:
			setFull(false) // first, so that a ready node always accepts writes
			s.full.Store(false)
			s.log.InfoContext(ctx, "the disk has space again", "free", s.free.Load())
		}
		every = s.pollInterval()
	}
}

func (s *Monitor) logFull(ctx context.Context) {
	log := s.log
	if s.largest != nil {
		tables, remedy := s.largest()
		log = log.With("largest_tables", tables, "hint", remedy)
	}
	log.WarnContext(ctx, "the disk is full: the node takes no rows", "free", s.free.Load(), "reserve", s.reserve.Load())
}

// pollInterval returns the time until the next check.
func (s *Monitor) pollInterval() time.Duration {
	if s.free.Load()-s.reserve.Load() > plenty {
		return slowPoll
	}
	return poll
}

// FullReason returns the readiness message for a full disk, or "".
func (s *Monitor) FullReason() string {
	if !s.full.Load() {
		return ""
	}
	return fmt.Sprintf("the disk is full, with %d MiB left: the node takes only deletes until it has %d MiB", s.free.Load()>>20, recovery(s.reserve.Load())>>20)
}

// Report returns the figures for /cluster/status/local, or nil if the file system reports no size.
func (s *Monitor) Report() *api.Space {
	if s.total.Load() == 0 {
		return nil
	}
	out := &api.Space{
		Available: uint64(s.free.Load()), Total: uint64(s.total.Load()), Reserve: uint64(s.reserve.Load()), Full: s.full.Load(),
	}
	if s.held.Load() {
		out.Ballast = uint64(s.size.Load())
	}
	return out
}
