package mvcc

import (
	"bytes"
	"fmt"
	"math"
	"time"

	"tidal/node/internal/disk/store"
	"tidal/node/internal/format/history"
	"tidal/node/internal/format/wire"
	"tidal/node/kit/defects"
)

const (
	// TrimDelay is the least time from a compaction to the trimming of its history. Until then a repeated transaction
	// gets the same response, and a node whose watches are a moment behind gets its events.
	TrimDelay = time.Minute

	trimEvents     = 2048 // events that one tick trims, by history.Weight
	retentionSteps = 60   // compactions in one period of the retention, at most
)

func (w *Writer) configure(request []byte) error {
	r := wire.NewReader(request)
	retention := time.Duration(min(r.Uvarint("retention"), uint64(never/2)))
	var start int64
	var keep time.Duration
	if len(r.Rest()) > 0 {
		start = int64(min(r.Uvarint("start"), math.MaxInt64/4*3))
		keep = time.Duration(min(r.Uvarint("keep"), uint64(never/2)))
	}
	if err := r.Done(); err != nil {
		return err
	}
	if start > w.state.Revision {
		w.state.Revision = start
		w.discardPast()
	}
	if s := &w.state; keep != s.Keep {
		s.Keep = keep
		s.keptAt = min(s.keptAt, s.Clock+TrimDelay)
	}
	if s := &w.state; retention != s.Retention {
		s.Retention = retention
		s.retainAt = min(s.retainAt, s.Clock)
		if s.Revision <= max(s.Floor, 1) {
			s.retainAt = s.Clock + retention
		}
	}
	return nil
}

// discardPast compacts at the current revision, and trims at once.
func (w *Writer) discardPast() {
	s := &w.state
	s.Floor = s.Revision
	s.kept = s.Revision
	s.nextKept = 0
	s.trimming = true
	s.firstTime = w.stamp.Time
}

func (w *Writer) compact(request []byte) error {
	revision, err := history.DecodeCompact(request)
	switch {
	case err != nil:
		return err
	case revision <= w.state.Floor:
		return refusalError(Compacted)
	case revision > w.state.Revision:
		return refusalError(FutureRevision)
	}
	w.state.Floor = revision
	w.scheduleTrim()
	return nil
}

// scheduleTrim schedules the trimming of the history below the floor. While an earlier floor waits, a later one does
// not replace it: frequent compactions would put the trimming off for ever.
func (w *Writer) scheduleTrim() {
	s := &w.state
	if s.nextKept == 0 && s.Floor > s.kept {
		s.nextKept = s.Floor
		s.keptAt = s.Clock + TrimDelay
		if defects.On(w.defect == TrimAtOnce) {
			s.keptAt = s.Clock
		}
	}
}

// tick does a bounded part of the work that is due.
func (w *Writer) tick(request []byte) error {
	freesFloor := string(request) == tickFreesFloor
	if len(request) > 0 && !freesFloor {
		return fmt.Errorf("tick of kind %d: %w", request[0], wire.ErrNewer)
	}
	s := &w.state
	if s.retains() && s.Clock >= s.retainAt {
		if err := w.applyRetention(); err != nil {
			return err
		}
	}
	if s.nextKept != 0 && s.Clock >= s.keptAt {
		if err := w.advanceKept(); err != nil {
			return err
		}
	}
	switch {
	case s.trimming:
		return w.trim()
	case freesFloor && s.holdsReplaced():
		return w.freeReplaced()
	}
	return nil
}

// applyRetention raises the floor to the newest revision that is as old as the retention.
func (w *Writer) applyRetention() error {
	s := &w.state
	from := max(s.Floor, 1) // it may have no event
	old, next, err := w.lastRevision(from, s.Revision, func(e *event) bool { return s.Clock-e.clock >= s.Retention })
	if err != nil {
		return err
	}
	if old > from {
		s.Floor = old
	}
	youngAt := s.Clock
	if next != nil {
		youngAt = next.clock
	}
	s.retainAt = max(youngAt+s.Retention, s.Clock+max(s.Retention/retentionSteps, time.Second))
	w.scheduleTrim()
	return nil
}

// advanceKept starts to trim below the floor that has waited. It spares the revisions that are younger than State.Keep,
// and the one before them.
func (w *Writer) advanceKept() error {
	s := &w.state
	old := s.nextKept
	var next *event
	if s.Keep > 0 {
		var err error
		old, next, err = w.lastRevision(max(s.kept, 1), s.nextKept, func(e *event) bool { return s.Clock-e.clock >= s.Keep })
		if err != nil {
			return err
		}
	}
	s.kept = old
	s.nextKept = 0
	s.trimming = true
	w.scheduleTrim()
	if next != nil {
		s.keptAt = max(s.keptAt, next.clock+s.Keep, s.Clock+s.Keep/retentionSteps)
	}
	return nil
}

// trim deletes the oldest events before State.kept, with the heads that they replaced and those heads' values.
func (w *Writer) trim() error {
	end := history.Cursor{Revision: w.state.kept}
	if defects.On(w.defect == TrimTakesFloor) {
		end.Revision++
	}
	var first []byte
	n := 0
	w.state.trimming = false
	err := scan(w.src, bytes.Clone(w.start(SubEvent)), w.event(end), func(key, value []byte) error {
		at, e, err := decodeEvent(key, value)
		n += history.Weight(len(e.key))
		switch {
		case err != nil:
			return err
		case n > trimEvents:
			end = at
			w.state.trimming = true
			return store.ErrStop
		case first == nil:
			first = bytes.Clone(key)
		}
		if e.replaced && !at.Before(w.state.freed) {
			w.b.Delete(w.past(string(e.key), at))
		}
		if e.frees != 0 {
			w.b.Delete(w.value(e.frees))
		}
		return nil
	})
	if err == nil && first != nil {
		w.b.DeleteRange(first, w.event(end))
	}
	return err
}

// freeReplaced deletes the next heads that the revision State.kept replaced, with their values. No read reaches them.
// The events stay, because a watch may start there.
func (w *Writer) freeReplaced() error {
	s := &w.state
	from := history.Cursor{Revision: s.kept}
	end := after(s.kept)
	if from.Before(s.freed) {
		from = s.freed
	}
	s.freed = end
	n := 0
	return scan(w.src, bytes.Clone(w.event(from)), w.event(end), func(key, value []byte) error {
		at, e, err := decodeEvent(key, value)
		n += history.Weight(len(e.key))
		switch {
		case err != nil:
			return err
		case n > trimEvents:
			s.freed = at
			return store.ErrStop
		case !e.replaced:
			return nil
		}
		return w.freePast(at, &e)
	})
}

// freePast deletes the head that an event replaced. A value that the event's own revision put is left to trim, because
// the event of that put still needs it.
func (w *Writer) freePast(at history.Cursor, e *event) error {
	if e.frees != 0 {
		stored, _, err := w.src.Get(w.past(string(e.key), at))
		if err != nil {
			return err
		}
		older, err := writtenBefore(stored, history.Cursor{Revision: at.Revision})
		if err != nil {
			return err
		}
		if older {
			w.b.Delete(w.value(e.frees))
		}
	}
	w.b.Delete(w.past(string(e.key), at))
	return nil
}
