package store

import (
	"sync"

	"github.com/cockroachdb/pebble/v2"
)

// scheduler is a pebble.CompactionScheduler. Like pebble's default it runs one compaction at a time, but it can hold
// them back. It is also the handle of the running compaction.
type scheduler struct {
	db       pebble.DBForCompaction
	granting sync.Mutex // held during calls of db, which takes locks that precede mu

	mu struct {
		sync.Mutex
		held    bool
		running bool
		waiting bool // pebble may have a compaction that waits for a grant; it then asks no more
		ended   bool
	}
}

// hold keeps further compactions from starting, until release.
func (s *scheduler) hold() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.mu.held = true
}

func (s *scheduler) held() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.mu.held
}

// release ends a hold, if there is one. It must be called without pebble's locks.
func (s *scheduler) release() {
	s.mu.Lock()
	held := s.mu.held
	s.mu.held = false
	s.mu.Unlock()
	if held {
		s.grant()
	}
}

// grant starts a waiting compaction, if one may run.
func (s *scheduler) grant() {
	s.granting.Lock()
	defer s.granting.Unlock()
	for s.reserve() {
		started := s.db.Schedule(s)
		s.mu.Lock()
		s.mu.waiting = s.mu.waiting || started
		if !started {
			s.mu.running = false // TrySchedule may have been refused meanwhile, so look again
		}
		s.mu.Unlock()
		if started {
			return
		}
	}
}

// reserve takes the slot for a waiting compaction.
func (s *scheduler) reserve() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	if !s.mu.waiting || !s.freeLocked() {
		return false
	}
	s.mu.waiting = false
	s.mu.running = true
	return true
}

func (s *scheduler) freeLocked() bool { return !s.mu.running && !s.mu.held && !s.mu.ended }

// Register implements pebble.CompactionScheduler.
func (s *scheduler) Register(_ int, db pebble.DBForCompaction) { s.db = db }

// Unregister implements pebble.CompactionScheduler.
func (s *scheduler) Unregister() {
	s.granting.Lock()
	defer s.granting.Unlock()
	s.mu.Lock()
	defer s.mu.Unlock()
	s.mu.ended = true
}

// TrySchedule implements pebble.CompactionScheduler.
func (s *scheduler) TrySchedule() (bool, pebble.CompactionGrantHandle) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if !s.freeLocked() {
		s.mu.waiting = true
		return false, nil
	}
	s.mu.running = true
	return true, s
}

// UpdateGetAllowedWithoutPermission implements pebble.CompactionScheduler. The limit never changes.
func (s *scheduler) UpdateGetAllowedWithoutPermission() {}

// Done implements pebble.CompactionGrantHandle.
func (s *scheduler) Done() {
	s.mu.Lock()
	s.mu.running = false
	s.mu.Unlock()
	s.grant()
}

// Started implements pebble.CompactionGrantHandle.
func (s *scheduler) Started() {}

// MeasureCPU implements pebble.CompactionGrantHandle.
func (s *scheduler) MeasureCPU(pebble.CompactionGoroutineKind) {}

// CumulativeStats implements pebble.CompactionGrantHandle.
func (s *scheduler) CumulativeStats(pebble.CompactionGrantHandleStats) {}
