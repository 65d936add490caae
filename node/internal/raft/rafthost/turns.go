package rafthost

import (
	"math"
	"sync"
	"sync/atomic"
	"time"

	"tidal/node/kit/defects"
)

// A pass's budget for applying entries. Rows keep the simulator deterministic. Time covers the work that rows do not
// show: a cold cache, deleted keys, a busy processor.
const (
	passRows = 16 << 10
	passTime = 20 * time.Millisecond
	// maxShares is the number of groups among which the budget is divided at most. More groups make a longer pass.
	maxShares = 64
	// clockRows is the number of rows between two readings of the clock.
	clockRows = 16

	// Suspended batches of largeBatch or more grow one at a time, once they have maxSuspended bytes together.
	largeBatch   = 1 << 20
	maxSuspended = 64 << 20

	// maxLag is the time for which a follower's entries may wait, before it stops taking further ones.
	maxLag = 2 * time.Second
)

// turn is one group's share of a pass's budget.
type turn struct {
	number     uint64 // of turns so far
	clock      func() time.Duration
	rows, used int
	begun      time.Duration
	time, took time.Duration
}

// spend counts work, or with 0 rows only the time, and reports whether the turn was over before it.
func (t *turn) spend(rows int) (wasOver bool) {
	if t.over() {
		return true
	}
	before := t.used
	t.used += rows
	if rows == 0 || t.used/clockRows != before/clockRows {
		t.took = t.clock() - t.begun
	}
	return false
}

func (t *turn) over() bool { return t.used >= t.rows || t.took >= t.time }

// nearlyOver reports whether a further entry is likely to be suspended, and so to delay the answers of those before it.
func (t *turn) nearlyOver() bool { return t.used >= t.rows-t.rows/8 || t.took >= t.time-t.time/8 }

// apply gives each group with committed entries a turn. Groups whose entries have not had to wait go first: they rarely
// need their share, and leave it to the others.
func (s *Stepper) apply(works []work) error {
	queue := s.turnOrder(works)
	rows := s.o.PassRows
	left := passTime
	for i, g := range queue {
		shares := len(queue) - i
		s.turn = turn{
			number: s.turn.number + 1, clock: s.o.Clock, begun: s.o.Clock(),
			rows: max(rows/shares, s.o.PassRows/maxShares, 1), time: max(left/time.Duration(shares), passTime/maxShares),
		}
		if g.vital || defects.On(s.o.Defect == NoTurns) {
			s.turn.rows = math.MaxInt
			s.turn.time = math.MaxInt64
		}
		if err := s.takeTurn(g); err != nil {
			return err
		}
		rows -= s.turn.used
		left -= s.turn.took
	}
	for _, w := range works {
		w.g.releaseReads()
		w.g.releaseFollowerReads()
		s.noteWaiting(w.g)
	}
	return nil
}

// turnOrder returns the groups that get a turn in this pass.
func (s *Stepper) turnOrder(works []work) []*group {
	var fresh, waiting []*group
	var largest *group
	suspended := 0
	for _, w := range works {
		suspended += w.g.suspendedBytes()
		isLarger := largest == nil || w.g.suspendedBytes() > largest.suspendedBytes()
		if isLarger && !s.waitsForDisk(w.g) {
			largest = w.g
		}
	}
	for _, w := range works {
		switch g := w.g; {
		case len(g.unapplied) == 0, s.waitsForDisk(g):
		case g.gauge.Waiting.Load() == 0:
			fresh = append(fresh, g)
		case suspended < maxSuspended || g == largest || g.suspendedBytes() < largeBatch:
			waiting = append(waiting, g)
		}
	}
	return append(fresh, waiting...)
}

func (g *group) suspendedBytes() int {
	if g.application == nil {
		return 0
	}
	return g.application.batch.Len()
}

// noteWaiting publishes whether a group has entries left, and schedules it for a later pass if so.
func (s *Stepper) noteWaiting(g *group) {
	if len(g.unapplied) == 0 {
		g.gauge.Waiting.Store(0)
		return
	}
	g.gauge.Overruns.Add(1)
	g.gauge.Waiting.Store(int64(max(g.unapplied[0].at, 1)))
	if s.waitsForDisk(g) {
		s.deferWork(g) // a busy loop would take a processor from the flush
		return
	}
	s.markActive(g)
}

// lags reports whether a replica applies entries more slowly than they are committed. A follower then refuses appends,
// so that the lag shows in its log: hand-overs avoid it, and its leader waits if the quorum needs it.
func (g *group) lags(now time.Duration) bool {
	return len(g.unapplied) > 0 && now-g.unapplied[0].at >= maxLag
}

// Task is a kind of the loop's work.
type Task uint8

// The tasks.
const (
	Stepping Task = iota // anything else
	Applying             // a machine applies an entry
	Writing              // the loop waits for the database to take a batch
)

// Activity is the loop's current work. It explains a stall.
type Activity struct {
	Task  Task
	Group uint64        // of Applying
	Since time.Duration // on Options.Clock; not set for Stepping
}

// activity publishes the loop's Activity.
type activity struct {
	mu  sync.Mutex
	now Activity
}

func (a *activity) begin(task Task, group uint64, at time.Duration) {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.now = Activity{task, group, at}
}

func (a *activity) end() { a.begin(Stepping, 0, 0) }

// Activity returns what the loop is doing.
func (h *Host) Activity() Activity {
	a := &h.stepper.activity
	a.mu.Lock()
	defer a.mu.Unlock()
	return a.now
}

// maxStretch bounds the slowdown of ticks. Heartbeats must still arrive within the election timeout of an idle peer.
const maxStretch = 3

// tickRate slows raft's clock while the loop is persistently late. Under overload a hand-over or a vote can take longer
// than the election timeout, and giving it up would only start another election. Failed nodes are detected by
// package liveness, which does not count ticks.
type tickRate struct {
	late       time.Duration // moving average; a single stall does not raise it enough
	skipped    int
	overloaded atomic.Bool
}

// due records the delay with which the loop saw a tick of that interval, and reports whether raft gets the tick.
func (r *tickRate) due(late, interval time.Duration) bool {
	r.late += (min(late, interval) - r.late) / 32
	if r.skipped < maxStretch-1 && (r.overloaded.Load() || r.skipped < int(r.late/(interval/16))) {
		r.skipped++
		return false
	}
	r.skipped = 0
	return true
}

// SetOverloaded sets whether any node is overloaded. Ticks are then slowest, so that followers wait for a late leader.
func (h *Host) SetOverloaded(overloaded bool) { h.rate.overloaded.Store(overloaded) }
