package mvcc

import (
	"bytes"
	"fmt"

	"tidal/node/internal/disk/store"
	"tidal/node/internal/format/history"
	"tidal/node/kit/defects"
)

// pollEvents is the number of events that one poll looks at, whether they are in its span or not.
const pollEvents = 16 << 10

// labelBytes is about the size of an event's label and revisions in the answer to a client.
const labelBytes = 192

// Poll returns the events that p asks for, up to about maxBytes of them. The answer has no table and no term.
func (r *Reader) Poll(p history.Poll, maxBytes int) (*history.Answer, error) {
	a := r.newPollAnswer(p)
	switch {
	case p.From.Revision <= 0 || p.From.Revision > r.state.Revision:
		return a, nil
	case p.From.Revision < r.state.kept:
		a.Lost = true
		return a, nil
	}
	if p.Log && p.From.Revision == r.state.kept { // a load leaves that revision without events, so it would pass in silence
		if _, found, err := r.firstEvent(r.state.kept); err != nil || !found {
			a.Lost = true
			return a, err
		}
	}
	a.Next = after(r.state.Revision)
	seen := 0
	size := 0
	err := scan(r.src, bytes.Clone(r.event(p.From)), r.end(SubEvent), func(key, value []byte) error {
		at, e, err := decodeEvent(key, value)
		if err != nil {
			return err
		}
		seen++
		if seen > pollEvents || size >= maxBytes {
			a.Next = r.resumeAt(at)
			return store.ErrStop
		}
		if !p.Span.Contains(string(e.key)) {
			return nil
		}
		change, err := r.expand(at, &e, p)
		if err == nil && p.Log {
			err = r.addLabel(a, at, e.label)
			size += labelBytes
		}
		a.Events = append(a.Events, change)
		size = size + change.Size()
		return err
	})
	return a, err
}

func (r *Reader) newPollAnswer(p history.Poll) *history.Answer {
	a := &history.Answer{Header: history.Header{Revision: r.state.Revision}, Floor: r.state.Floor, Next: p.From}
	if p.Log {
		a.Log = &history.Log{Oldest: r.state.Oldest()}
	}
	return a
}

// addLabel adds the label of an answer's next event. The first one of each revision gets the stamp.
func (r *Reader) addLabel(a *history.Answer, at history.Cursor, label history.Label) (err error) {
	if at.N > 0 && (len(a.Events) == 0 || a.Events[len(a.Events)-1].Row.Modified != at.Revision) {
		label.Stamp, err = r.stampOf(at.Revision)
	}
	a.Log.Labels = append(a.Log.Labels, label)
	return err
}

// resumeAt returns the cursor of a poll that ends before a cursor.
func (r *Reader) resumeAt(at history.Cursor) history.Cursor {
	switch {
	case defects.On(r.defect == PollSkipsEvent):
		at.N++
	case defects.On(r.defect == PollOvertakes) && at.N > 0:
		return after(at.Revision)
	}
	return at
}

// expand reads the rows of a stored event. One of the floor may have lost its previous row.
func (r *Reader) expand(at history.Cursor, e *event, p history.Poll) (change history.Event, err error) {
	key := string(e.key)
	change.Deleted = len(e.head) == 0
	switch {
	case change.Deleted:
		change.Row = history.Row{Key: key, Modified: at.Revision}
	case p.KeysOnly:
		var h Head
		h, err = DecodeHead(e.head)
		change.Row = h.row(key)
	default:
		change.Row, err = r.wholeRow(key, e.head)
	}
	if err != nil || !p.Previous || !e.replaced || r.state.lacksPast(at) {
		return change, err
	}
	stored, found, err := r.src.Get(r.past(key, at))
	if err != nil {
		return change, err
	}
	if !found {
		return change, fmt.Errorf("the row that revision %d replaced is missing", at.Revision)
	}
	old, err := r.wholeRow(key, stored)
	change.Previous = &old
	return change, err
}
