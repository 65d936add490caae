package sim

import (
	"bytes"
	"cmp"
	"maps"
	"slices"
	"strings"
	"time"

	"tidal/node/api"
	"tidal/node/internal/format/history"
)

// rowMap is all rows of a table at one moment. Once it is part of a model it does not change.
type rowMap map[string]history.Row

// modelLease is a lease of the model.
type modelLease struct {
	ttl      int64
	deadline time.Duration // on modelState.clock
	own      bool          // a put with a TTL made it
}

// modelState is a history table after one entry. Its maps are copied before they are changed.
type modelState struct {
	on, closed       bool
	revision, floor  int64
	retention, clock time.Duration
	rows             rowMap
	leases           map[history.LeaseID]modelLease
}

// model is a history table in the plainest form: a map for each revision, and a list of events. Nothing is ever
// trimmed. It shares no code with package mvcc.
type model struct {
	modelState

	rowsAt  map[int64]rowMap
	timeOf  map[int64]time.Duration // of each revision with events
	events  []placedEvent
	changes []history.Event // of the revision in progress
}

type placedEvent struct {
	history.Event

	at history.Cursor
}

func newModel() *model {
	return &model{
		modelState: modelState{rows: rowMap{}, leases: map[history.LeaseID]modelLease{}},
		rowsAt:     map[int64]rowMap{}, timeOf: map[int64]time.Duration{},
	}
}

// in returns the rows of a span in key order.
func (m rowMap) in(span history.Span) (rows []history.Row) {
	for _, key := range slices.Sorted(maps.Keys(m)) {
		if key >= span.From && (span.To == "" || key < span.To) {
			rows = append(rows, m[key])
		}
	}
	return rows
}

func compareField(f history.Field, a, b *history.Row) int {
	switch f {
	case history.FieldKey:
		return strings.Compare(a.Key, b.Key)
	case history.FieldValue:
		return bytes.Compare(a.Value, b.Value)
	case history.FieldWrites:
		return cmp.Compare(a.Writes, b.Writes)
	case history.FieldCreated:
		return cmp.Compare(a.Created, b.Created)
	case history.FieldModified:
		return cmp.Compare(a.Modified, b.Modified)
	default:
		return cmp.Compare(a.Lease, b.Lease)
	}
}

func (m rowMap) holds(c history.Compare) bool {
	rows := m.in(c.Span)
	if len(rows) == 0 {
		rows = make([]history.Row, 1)
		if c.Field == history.FieldValue {
			return false
		}
	}
	operand := history.Row{Value: c.Value, Writes: c.Number, Created: c.Number, Modified: c.Number, Lease: history.LeaseID(c.Number)}
	return !slices.ContainsFunc(rows, func(row history.Row) bool {
		order := compareField(c.Field, &row, &operand)
		return ![...]bool{history.Equal: order == 0, history.Greater: order > 0, history.Less: order < 0, history.NotEqual: order != 0}[c.Relation]
	})
}

func (m rowMap) read(q *history.Range) history.Result {
	rows := m.in(q.Span)
	result := history.Result{Count: int64(len(rows))}
	if q.CountOnly {
		return result
	}
	outside := func(r history.Row) bool { return !q.Created.Contains(r.Created) || !q.Modified.Contains(r.Modified) }
	if q.Page && q.Limit > 0 && q.SortBy == history.FieldKey && !q.Descending {
		n := pageLength(rows, int(q.Limit), outside)
		rows, result.Count, result.More = rows[:n], int64(n), n < len(rows)
	}
	if q.LimitFirst && q.Limit > 0 && q.Created == (history.Bounds{}) && q.Modified == (history.Bounds{}) {
		rows = rows[:min(len(rows), int(q.Limit)+1)]
	}
	rows = slices.DeleteFunc(rows, outside)
	slices.SortStableFunc(rows, func(a, b history.Row) int {
		if q.Descending {
			a, b = b, a
		}
		return compareField(q.SortBy, &a, &b)
	})
	if q.Limit > 0 && len(rows) > int(q.Limit) {
		rows, result.More = rows[:q.Limit], true
	}
	for i := 0; i < len(rows) && q.KeysOnly; i++ {
		rows[i].Value = nil
	}
	result.Rows = rows
	return result
}

// pageLength returns how many rows a page looks at until it has its limit.
func pageLength(rows []history.Row, limit int, outside func(history.Row) bool) (n int) {
	for ; n < len(rows) && limit > 0; n++ {
		if !outside(rows[n]) {
			limit--
		}
	}
	return n
}

// evaluation runs a transaction on a copy of a state, which is dropped if an operation fails.
type evaluation struct {
	before  *modelState
	rowsAt  map[int64]rowMap
	rows    rowMap
	changes []history.Event
	granted map[history.LeaseID]int64 // TTLs of the leases that puts have made
	code    api.Code                  // of the first operation that failed
}

func (m *model) evaluate(s *modelState, t *history.Txn) (*evaluation, history.Result) {
	e := &evaluation{before: s, rowsAt: m.rowsAt, rows: maps.Clone(s.rows), granted: map[history.LeaseID]int64{}}
	return e, e.txn(t)
}

func (e *evaluation) revision() int64 { return e.before.revision + int64(min(len(e.changes), 1)) }

func (e *evaluation) fail(code api.Code) { e.code = cmp.Or(e.code, code) }

func (e *evaluation) txn(t *history.Txn) history.Result {
	result := history.Result{Succeeded: !slices.ContainsFunc(t.If, func(c history.Compare) bool { return !e.before.rows.holds(c) })}
	ops := t.Else
	if result.Succeeded {
		ops = t.Then
	}
	for _, op := range ops {
		var part history.Result
		switch {
		case op.Range != nil:
			part = e.read(op.Range)
		case op.Put != nil:
			part = e.put(op.Put)
		case op.Delete != nil:
			part = e.remove(op.Delete)
		default:
			part = e.txn(op.Txn)
		}
		part.Revision = e.revision()
		result.Results = append(result.Results, part)
	}
	result.Revision = e.revision()
	return result
}

func (e *evaluation) read(q *history.Range) history.Result {
	switch {
	case q.Revision <= 0:
		return e.rows.read(q)
	case q.Revision > e.before.revision:
		e.fail(api.CodeFutureRevision)
	case q.Revision < e.before.floor:
		e.fail(api.CodeCompacted)
	}
	return e.rowsAt[q.Revision].read(q)
}

func (e *evaluation) put(p *history.Put) (result history.Result) {
	old, existed := e.rows[p.Key]
	if _, found := e.before.leases[p.Lease]; p.Lease != 0 && !found {
		e.fail(api.CodeLeaseNotFound)
	}
	if (p.KeepValue || p.KeepLease) && !existed {
		e.fail(api.CodeRowNotFound)
	}
	next := e.before.revision + 1
	change := history.Event{Row: history.Row{Key: p.Key, Value: p.Value, Created: cmp.Or(old.Created, next), Modified: next, Writes: old.Writes + 1, Lease: p.Lease}}
	if p.KeepValue {
		change.Row.Value = old.Value
	}
	if p.KeepLease {
		change.Row.Lease = old.Lease
	}
	if p.TTL != 0 {
		change.Row.Lease = history.LeaseID((uint64(next)<<16 + uint64(len(e.changes))) * 0x9e3779b97f4a7c15 >> 1)
		e.granted[change.Row.Lease] = max(p.TTL, history.MinTTL)
	}
	if existed {
		change.Previous = &old
	}
	if existed && p.Previous {
		result.Rows = []history.Row{old}
	}
	e.rows[p.Key], e.changes = change.Row, append(e.changes, change)
	return result
}

func (e *evaluation) remove(d *history.Delete) (result history.Result) {
	rows := e.rows.in(d.Span)
	for _, old := range rows {
		delete(e.rows, old.Key)
		e.changes = append(e.changes, history.Event{Row: history.Row{Key: old.Key, Modified: e.before.revision + 1}, Deleted: true, Previous: &old})
	}
	result.Count = int64(len(rows))
	if d.Previous {
		result.Rows = rows
	}
	return result
}

// run applies a transaction, unless it fails with a code.
func (m *model) run(t *history.Txn) (history.Result, api.Code) {
	before := m.modelState
	e, result := m.evaluate(&before, t)
	if e.code != "" || len(e.changes) == 0 {
		return result, e.code
	}
	m.revision++
	m.rows, m.rowsAt[m.revision], m.timeOf[m.revision] = e.rows, e.rows, m.clock
	for n, change := range e.changes {
		m.events = append(m.events, placedEvent{change, history.Cursor{Revision: m.revision, N: uint32(n)}})
	}
	m.changes, m.leases = append(m.changes, e.changes...), maps.Clone(m.leases)
	for id, ttl := range e.granted {
		m.leases[id] = modelLease{own: true}
		m.startLease(id, ttl)
	}
	maps.DeleteFunc(m.leases, func(id history.LeaseID, l modelLease) bool { return l.own && m.keysOf(id) == nil })
	return result, ""
}

// keysOf returns the keys of a lease in order.
func (s *modelState) keysOf(id history.LeaseID) (keys []string) {
	for _, row := range s.rows.in(history.Span{}) {
		if row.Lease == id {
			keys = append(keys, row.Key)
		}
	}
	return keys
}

func (m *model) startLease(id history.LeaseID, ttl int64) {
	m.leases = maps.Clone(m.leases)
	m.leases[id] = modelLease{ttl, m.clock + time.Duration(ttl)*time.Second, m.leases[id].own}
}

func (m *model) endLease(id history.LeaseID) {
	t := &history.Txn{}
	for _, key := range m.keysOf(id) {
		t.Then = append(t.Then, history.Op{Delete: &history.Delete{Span: history.Key(key)}})
	}
	m.run(t)
	m.leases = maps.Clone(m.leases)
	delete(m.leases, id)
}

// eventsIn returns the events that a poll must return if it ends at a cursor.
func (m *model) eventsIn(p history.Poll, next history.Cursor) (events []history.Event) {
	for _, e := range m.events {
		if !e.at.Before(p.From) && e.at.Before(next) && p.Span.Contains(e.Row.Key) {
			if !p.Previous {
				e.Previous = nil
			}
			events = append(events, e.Event)
		}
	}
	return events
}
