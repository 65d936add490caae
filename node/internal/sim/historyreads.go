package sim

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"time"

	"tidal/node/api"
	"tidal/node/internal/disk/store"
	"tidal/node/internal/format/history"
	"tidal/node/internal/format/wire"
	"tidal/node/internal/state/table"
)

// query sends a linearizable read.
func (x *historyWorkload) query(call *table.Call, done func()) {
	newest := x.newest
	x.retry(func(n *node, answered func() bool, failed func()) {
		incarnation := n.incarnation
		n.read(uint64(historyTable), func(err error) {
			if !n.alive(incarnation) || err != nil {
				failed()
				return
			}
			if s := x.log.stateAt(n.applied()); s.revision < newest {
				x.w.check.violation("node %s reads at revision %d, and %d was acknowledged before", n.name, s.revision, newest)
			}
			x.w.report.Reads++
			x.checkRead(n, n.applied(), call)
			if answered() {
				done()
			}
		})
	})
}

// checkRead compares a query or a request for leases with the model, on a replica that has applied an index.
func (x *historyWorkload) checkRead(n *node, applied uint64, call *table.Call) {
	want, code := x.log.answer(x.log.stateAt(applied), call)
	r, err := n.openHistory()
	var got *history.Answer
	if err == nil {
		got, err = call.Read(r, 0)
		err = errors.Join(err, r.Close())
	}
	switch what := fmt.Sprintf("a read of node %s after entry %d", n.name, applied); {
	case api.CodeOf(err) != code || (err != nil && code == ""):
		x.w.check.violation("%s: %v, and the model has %q", what, err, code)
	case err == nil:
		x.compare(what, got, want)
	}
}

// answer returns the answer to a query or a request for leases in a state.
func (m *model) answer(s *modelState, call *table.Call) (*history.Answer, api.Code) {
	a := &history.Answer{Header: history.Header{Revision: s.revision}, Floor: s.floor}
	if s.closed {
		return nil, api.CodeNotReady
	}
	if call.Op == api.OpQuery {
		e, result := m.evaluate(s, call.Txn)
		a.Result = result
		return a, e.code
	}
	for id, l := range s.leases {
		lease := history.Lease{ID: id, TTL: l.ttl, Remaining: int64(max(l.deadline-s.clock, 0) / time.Second)}
		if call.Lease.Keys {
			lease.Keys = s.keysOf(id)
		}
		if call.Lease.All || id == call.Lease.ID {
			a.Leases = append(a.Leases, lease)
		}
	}
	slices.SortFunc(a.Leases, func(a, b history.Lease) int {
		return cmp.Or(cmp.Compare(s.leases[a.ID].deadline, s.leases[b.ID].deadline), cmp.Compare(a.ID, b.ID))
	})
	return a, ""
}

// watch follows the table's events with polls of any replica, since a deposed owner's events may be late but not wrong.
// Now and then it begins again, at any revision and with another span.
func (x *historyWorkload) watch(p history.Poll) {
	if x.w.healed {
		return
	}
	if p.From.Revision == 0 || x.w.chance(0.1) {
		p = history.Poll{From: history.Cursor{Revision: pick(x.w, 2, x.log.floor, x.draw.revision())}, Previous: x.w.chance(0.7)}
		if x.w.chance(0.5) {
			p.Span = x.draw.span()
		}
	}
	n := pick(x.w, x.w.nodes...)
	if n.running() && p.From.Revision > 0 {
		if s := x.log.stateAt(n.applied()); s.on && !s.closed {
			p.From = x.checkPoll(n, n.applied(), p, pick(x.w, 1, 1000, history.PollBytes))
		}
	}
	x.after(0, 5*time.Second, func() { x.watch(p) })
}

// checkPoll compares a poll with the model, on a replica that has applied an index. It returns where the next poll
// begins, or the zero cursor if the events are lost.
func (x *historyWorkload) checkPoll(n *node, applied uint64, p history.Poll, maxBytes int) history.Cursor {
	s := x.log.stateAt(applied)
	r, err := n.openHistory()
	var got *history.Answer
	if err == nil {
		got, err = r.Poll(p, maxBytes)
		err = errors.Join(err, r.Close())
	}
	what := fmt.Sprintf("a poll of node %s after entry %d, %+v", n.name, applied, p)
	end := history.Cursor{Revision: s.revision + 1}
	switch {
	case err != nil:
		x.w.check.violation("%s: %v", what, err)
		return history.Cursor{}
	case got.Lost && x.log.mayBeTrimmed(applied, p.From.Revision):
		x.w.report.Trimmed++
		return history.Cursor{}
	case got.Lost || p.From.Revision < min(x.log.loadedAt, s.floor):
		x.w.check.violation("%s: lost is %t at the floor %d", what, got.Lost, s.floor)
	case p.From.Before(end) && (end.Before(got.Next) || (!p.From.Before(got.Next) && len(x.log.eventsIn(p, end)) > 0)),
		!p.From.Before(end) && got.Next != p.From:
		x.w.check.violation("%s: the cursor moves to %+v at revision %d", what, got.Next, s.revision)
	}
	x.w.report.Events += len(got.Events)
	want := x.log.eventsIn(p, got.Next)
	for i := range min(len(want), len(got.Events)) {
		// What a revision replaced belongs to the one before it.
		if got.Events[i].Previous == nil && x.level() >= wire.Level4 && x.log.mayBeTrimmed(applied, want[i].Row.Modified-1) {
			want[i].Previous = nil
		}
	}
	x.compare(what, got, &history.Answer{Header: history.Header{Revision: s.revision}, Floor: s.floor, Next: got.Next, Events: want})
	return got.Next
}

// pollUncommitted is the defect EventsBeforeCommit. A watcher gets the newest events of a batch, and reads at their
// revision.
func (n *node) pollUncommitted(b *store.Batch) error {
	uncommitted, err := table.OpenHistory(b, historyTable)
	if err != nil {
		return nil //nolint:nilerr // there is no history yet
	}
	revision := uncommitted.State().Revision
	events, err := uncommitted.Poll(history.Poll{From: history.Cursor{Revision: revision}}, 1)
	if err = errors.Join(err, uncommitted.Close()); err != nil || len(events.Events) == 0 {
		return err
	}
	r, err := n.openHistory()
	if err != nil {
		return err
	}
	_, err = r.Query(&history.Txn{Then: []history.Op{{Range: &history.Range{Revision: revision}}}})
	return errors.Join(err, r.Close())
}
