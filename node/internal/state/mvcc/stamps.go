package mvcc

import (
	"cmp"
	"time"

	"tidal/node/internal/format/history"
	"tidal/node/internal/format/wire"
)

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
