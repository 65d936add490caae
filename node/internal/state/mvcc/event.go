package mvcc

import (
	"cmp"
	"fmt"
	"time"

	"tidal/node/api"
	"tidal/node/internal/format/history"
	"tidal/node/internal/format/wire"
)

// The first byte of a stored event.
const (
	eventFormat   = 1
	labeledFormat = 2 // a label follows; needs feature level 4
)

// event is the record of one change. It names all that the change made obsolete, so trimming reads nothing else.
type event struct {
	clock    time.Duration // in whole milliseconds
	replaced bool          // SubPast has a head at the event's cursor
	frees    uint64        // the value that only the replaced head uses; 0: none
	label    history.Label // only the first event of a revision has the stamp
	key      []byte
	head     []byte // the stored new head; empty for a delete
}

// appendEvent appends an event of a key. The fields key and head of e are not used: the caller appends the head.
func appendEvent(dst []byte, e *event, key string) []byte {
	if e.label == (history.Label{}) {
		dst = append(dst, eventFormat)
	} else {
		dst = wire.AppendUvarint(wire.AppendStamp(append(dst, labeledFormat), e.label.Stamp), uint64(e.label.TTL))
	}
	dst = wire.AppendUvarint(dst, uint64(e.clock.Milliseconds()))
	return wire.AppendString(wire.AppendUvarint(wire.AppendBool(dst, e.replaced), e.frees), key)
}

// decodeEvent reads a pair of SubEvent. The event aliases value.
func decodeEvent(key, value []byte) (history.Cursor, event, error) {
	r := wire.NewReader(value)
	var label history.Label
	switch f := r.Byte("format"); {
	case f == labeledFormat:
		label = history.Label{Stamp: r.Stamp(), TTL: int64(r.Uvarint("ttl"))}
	case r.Err() == nil && f != eventFormat:
		return history.Cursor{}, event{}, fmt.Errorf("event of format %d: %w", f, wire.ErrNewer)
	}
	e := event{
		clock: time.Duration(r.Uvarint("clock")) * time.Millisecond, replaced: r.Bool("replaced"),
		frees: r.Uvarint("freed value"), key: r.Bytes("key", api.MaxHistoryKey), label: label,
	}
	if len(key) != prefixBytes+placeBytes {
		r.Fail("cursor", "its length is wrong")
	}
	e.head = r.Rest()
	if r.Err() != nil {
		return history.Cursor{}, event{}, fmt.Errorf("event: %w", r.Err())
	}
	return placeOf(key[prefixBytes:]), e, nil
}

// firstEvent returns the first event of a revision, if that is stored.
func (d *data) firstEvent(revision int64) (_ event, found bool, _ error) {
	key := d.event(history.Cursor{Revision: revision})
	value, found, err := d.src.Get(key)
	if err != nil || !found {
		return event{}, false, err
	}
	_, e, err := decodeEvent(key, value)
	return e, true, err
}

// lastRevision returns the last revision in (old, newest] whose first event passes a test, or else old. It also returns
// the first event of the next revision, unless that is beyond newest. Revisions are dense and their times ascend, so it bisects.
func (d *data) lastRevision(old, newest int64, passes func(*event) bool) (_ int64, next *event, _ error) {
	for young := newest + 1; young-old > 1; {
		middle := old + (young-old)/2
		e, found, err := d.firstEvent(middle)
		switch {
		case err != nil:
			return 0, nil, err
		case !found:
			return 0, nil, fmt.Errorf("the event of revision %d is missing", middle)
		case passes(&e):
			old = middle
		default:
			young = middle
			next = &e
		}
	}
	return old, next, nil
}

// maxSkew is the largest step back that is taken for a difference between two owners' clocks. After a larger one the
// earlier clock was wrong, and must not hold up the times of all later revisions.
const maxSkew = time.Minute

// takeStamp makes a stamp that of the current command. It raises the time to that of the last one.
func (w *Writer) takeStamp(stamp wire.Stamp) {
	w.stamp = stamp
	if stamp.Time == 0 {
		return
	}
	s := &w.state
	if s.lastTime-stamp.Time <= maxSkew.Milliseconds() {
		w.stamp.Time = max(stamp.Time, s.lastTime)
	}
	s.lastTime = w.stamp.Time
	s.firstTime = min(cmp.Or(s.firstTime, s.lastTime), s.lastTime)
}

// labelTTL returns the TTL that the event of a put records for its lease. The lease may have ended when the log is read.
func (w *Writer) labelTTL(id history.LeaseID) (int64, error) {
	if id == 0 || w.stamp.Time == 0 {
		return 0, nil
	}
	l, _, err := w.findLease(id)
	return l.ttl, err
}

// stampOf returns the stamp of a revision, which is zero if its events are trimmed or have none.
func (d *data) stampOf(revision int64) (wire.Stamp, error) {
	e, _, err := d.firstEvent(revision)
	return e.label.Stamp, err
}

// Moment answers a poll for the revision that the table had at a time, in Unix milliseconds.
func (r *Reader) Moment(at int64) (*history.Answer, error) {
	s := &r.state
	a := r.newPollAnswer(history.Poll{Log: true})
	oldest := max(s.Oldest(), 1)
	// A revision without a stamp is older than firstTime.
	revision, _, err := r.lastRevision(oldest, s.Revision, func(e *event) bool { return e.label.Stamp.Time <= max(at, s.firstTime) })
	if err != nil {
		return nil, err
	}
	stamp, err := r.stampOf(revision)
	a.Log.Moment = history.Moment{Revision: revision, Time: max(stamp.Time, s.firstTime)}
	a.Lost = a.Log.Moment.Time > at || s.firstTime == 0
	return a, err
}
