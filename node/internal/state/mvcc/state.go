package mvcc

import (
	"math"
	"time"

	"tidal/node/internal/format/history"
	"tidal/node/internal/format/wire"
)

// never is the time of work that is not scheduled.
const never = time.Duration(math.MaxInt64)

// State is a history table's stored state, besides its rows, events and leases.
//
// Invariant: kept <= Floor <= Revision, and unless the table is closed, every revision above max(Floor, 1) has an event.
type State struct {
	Revision  int64
	Floor     int64         // the last compaction; earlier revisions cannot be read
	Retention time.Duration // 0: only clients compact
	Keep      time.Duration // compacted revisions stay until they are that old; needs feature level 4
	Closed    bool          // a load is in progress, and clients are refused
	// Clock is the table's clock since the switch to history, without the time for which the table was closed.
	Clock  time.Duration
	Leases int64 // their number

	values   uint64        // number of the newest value in SubValue
	kept     int64         // all events from this revision on exist; from freed on, with the heads that they replaced
	trimming bool          // events before kept may exist
	nextKept int64         // an earlier floor that becomes kept at keptAt; 0: none
	keptAt   time.Duration // on Clock
	retainAt time.Duration // on Clock: the next check of the retention

	// freed is the cursor before which replaced heads are deleted, although the events of kept stay. It is zero until
	// feature level 4.
	freed history.Cursor
	// The times of the first stamp since the past was discarded, and of the last stamp. Both are 0 until feature level 4.
	firstTime, lastTime int64
}

// AppendState appends s.
func AppendState(dst []byte, s *State) []byte {
	dst = wire.AppendBool(wire.AppendBool(dst, s.Closed), s.trimming)
	for _, v := range [...]int64{
		s.Revision, s.Floor, int64(s.Retention), int64(s.Clock), s.Leases,
		int64(s.values), s.kept, s.nextKept, int64(s.keptAt), int64(s.retainAt),
	} {
		dst = wire.AppendUvarint(dst, uint64(v))
	}
	if level4 := [...]int64{s.freed.Revision, int64(s.freed.N), int64(s.Keep), s.firstTime, s.lastTime}; level4 != [len(level4)]int64{} {
		for _, v := range level4 {
			dst = wire.AppendUvarint(dst, uint64(v))
		}
	}
	return dst
}

// ReadState reads the output of AppendState, which nothing may follow.
func ReadState(r *wire.Reader) State {
	number := func(field string) int64 { return int64(r.Uvarint(field)) }
	s := State{
		Closed: r.Bool("closed"), trimming: r.Bool("trimming"),
		Revision: number("revision"), Floor: number("floor"), Retention: time.Duration(number("retention")),
		Clock: time.Duration(number("history clock")), Leases: number("leases"), values: r.Uvarint("values"),
		kept: number("kept revision"), nextKept: number("next kept revision"),
		keptAt: time.Duration(number("time of trimming")), retainAt: time.Duration(number("time of retention")),
	}
	if len(r.Rest()) > 0 {
		s.freed = history.Cursor{Revision: number("freed revision"), N: uint32(number("freed change"))}
		s.Keep = time.Duration(number("keep"))
		s.firstTime = number("first time")
		s.lastTime = number("last time")
	}
	return s
}

// Oldest returns the oldest revision that a history.Range with Kept can read.
func (s *State) Oldest() int64 {
	if s.Keep > 0 {
		return s.kept
	}
	return s.Floor
}

// HoldsBefore reports whether revisions before the given one still wait to be trimmed.
func (s *State) HoldsBefore(revision int64) bool { return s.kept < revision }

// lacksPast reports whether heads that were replaced at a cursor or later may be deleted.
func (s *State) lacksPast(at history.Cursor) bool { return at.Revision < s.kept || at.Before(s.freed) }

// holdsReplaced reports whether heads that the revision kept replaced may be left.
func (s *State) holdsReplaced() bool { return s.kept > 0 && !s.Closed && s.freed.Revision <= s.kept }

// retains reports whether the retention has revisions left to compact.
func (s *State) retains() bool { return s.Retention > 0 && !s.Closed && s.Revision > max(s.Floor, 1) }

// tickDue returns the time on Clock from which a tick at a feature level has work, or never.
func (s *State) tickDue(level uint64) time.Duration {
	due := never
	if s.retains() {
		due = s.retainAt
	}
	if s.nextKept != 0 && !s.Closed {
		due = min(due, s.keptAt)
	}
	if s.trimming || (level >= wire.Level4 && s.holdsReplaced()) {
		due = 0
	}
	return due
}
