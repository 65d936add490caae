package sim

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"time"

	"tidal/node/api"
	"tidal/node/internal/format/history"
	"tidal/node/internal/format/wire"
	"tidal/node/internal/raft/rafthost"
	"tidal/node/internal/state/mvcc"
	"tidal/node/internal/state/table"
)

// decision is the model's result for one entry.
type decision struct {
	state   modelState // after the entry
	code    api.Code
	version uint64
	answer  history.Answer
	changes string // see describeChange
}

// modelLog applies a history table's log to a model.
type modelLog struct {
	*model

	decisions map[uint64]*decision // by index; a configuration change has none
	first     map[api.RequestID]*decision
	written   bool  // a write was applied before the switch
	loadedAt  int64 // revision of the switch, or of the end of a load: there are no events before it
	expired   func(history.LeaseID)
}

func newModelLog(expired func(history.LeaseID)) *modelLog {
	m := newModel()
	return &modelLog{model: m, decisions: map[uint64]*decision{0: {state: m.modelState}}, first: map[api.RequestID]*decision{}, expired: expired}
}

// stateAt returns the state after an entry.
func (l *modelLog) stateAt(index uint64) *modelState {
	for l.decisions[index] == nil {
		index--
	}
	return &l.decisions[index].state
}

// mayBeTrimmed reports whether a replica that has applied an entry may lack the events of a revision.
func (l *modelLog) mayBeTrimmed(index uint64, revision int64) bool {
	now := l.stateAt(index).clock
	for i := index; i > 0; i-- {
		if s := l.stateAt(i); s.on && now-s.clock >= mvcc.TrimDelay {
			return revision < max(s.floor, l.loadedAt)
		}
	}
	return revision < l.loadedAt
}

func describeChange(key string, deleted bool, version uint64) string {
	return fmt.Sprintf("%q deleted %t at %d; ", key, deleted, version)
}

// apply decides the next entry. got is the machine's answer, from which it takes only what the machine may choose:
// whether its dedup cache has forgotten the request, and how far the retention compacts.
func (l *modelLog) apply(e rafthost.Entry, got *table.Answer) (*decision, error) {
	if l.on && !l.closed {
		l.clock += e.Elapsed
	}
	d := &decision{}
	l.decisions[e.Index], l.changes = d, nil
	defer func() { d.state = l.modelState }()
	if len(e.Data) == 0 {
		return d, nil
	}
	c, err := wire.DecodeCommand(e.Data)
	if err != nil {
		return d, err
	}
	if got.Code == api.CodeBehind {
		d.code = got.Code
		return d, nil
	}
	if first := l.first[c.ID]; first != nil {
		d.code, d.version, d.answer = first.code, first.version, first.answer
		return d, nil
	}
	if !c.ID.IsZero() && c.Op != api.OpRenew {
		l.first[c.ID] = d
	}
	err = l.execute(e.Index, &c, got, d)
	d.answer.Revision, d.answer.Floor = l.revision, l.floor
	if d.code == "" {
		d.version = cmp.Or(d.version, uint64(l.revision))
	}
	for _, change := range l.changes {
		d.changes += describeChange(change.Row.Key, change.Deleted, uint64(change.Row.Modified))
	}
	return d, err
}

func (l *modelLog) execute(index uint64, c *wire.Command, got *table.Answer, d *decision) error {
	switch {
	case c.Op == wire.OpConfigure:
		l.switchOn(index)
		l.retention = time.Duration(wire.NewReader(c.Value).Uvarint("retention"))
	case c.Op == api.OpLoad:
		return l.load(index, c.Value, d)
	case !l.on: // the script sends only puts before the switch
		l.written, l.rows, d.version = true, maps.Clone(l.rows), index
		l.rows[c.Key] = history.Row{Key: c.Key, Value: c.Value, Created: int64(index), Modified: int64(index), Writes: 1}
		l.changes = []history.Event{{Row: l.rows[c.Key]}}
	case c.Op == wire.OpTick:
		return l.retain(got.History.Floor)
	case l.closed:
		d.code = api.CodeNotReady
	case c.Op == api.OpCompact:
		return l.compact(c.Value, d)
	case c.Op == api.OpGrant || c.Op == api.OpRevoke:
		return l.grantOrRevoke(c, d)
	case c.Op == api.OpRenew || c.Op == wire.OpExpire:
		return l.renewOrExpire(c, d)
	default:
		return l.write(c, d)
	}
	return nil
}

func (l *modelLog) switchOn(index uint64) {
	if l.on {
		return
	}
	l.on, l.revision = true, 1
	if l.written {
		l.revision, l.floor, l.loadedAt = int64(index), int64(index), int64(index)
	}
	l.rowsAt[l.revision] = l.rows
}

func (l *modelLog) write(c *wire.Command, d *decision) (err error) {
	now := uint64(l.rows[c.Key].Modified)
	if !conditionsHold(c, historyTable, now) {
		d.code, d.version = api.CodePreconditionFailed, now
		return nil
	}
	t := &history.Txn{}
	add := func(key string, value []byte, deleted bool) {
		if deleted {
			t.Then = append(t.Then, history.Op{Delete: &history.Delete{Span: history.Key(key)}})
		} else {
			t.Then = append(t.Then, history.Op{Put: &history.Put{Key: key, Value: value}})
		}
	}
	switch c.Op {
	case api.OpTxn:
		t, err = history.DecodeTxn(c.Value)
	case api.OpBatch:
		for each := wire.ReadChanges(c.Value); each.Next(); {
			if v := each.IfVersion.Index; v != 0 && v != uint64(l.rows[string(each.Key)].Modified) {
				d.code = api.CodePreconditionFailed
				return nil
			}
			add(string(each.Key), each.Value, each.Delete)
		}
	default:
		add(c.Key, c.Value, c.Op == api.OpDelete)
	}
	if err == nil {
		d.answer.Result, d.code = l.run(t)
	}
	return err
}

func (l *modelLog) compact(request []byte, d *decision) error {
	revision, err := history.DecodeCompact(request)
	switch {
	case revision <= l.floor:
		d.code = api.CodeCompacted
	case revision > l.revision:
		d.code = api.CodeFutureRevision
	default:
		l.floor = revision
	}
	return err
}

// retain checks the floor that a tick has left.
func (l *modelLog) retain(floor int64) error {
	if floor == l.floor {
		return nil
	}
	at, known := l.timeOf[floor]
	if floor < l.floor || !known || l.retention == 0 || l.clock-at < l.retention {
		return fmt.Errorf("a retention of %s moves the floor from %d to %d, which is %s old", l.retention, l.floor, floor, l.clock-at)
	}
	l.floor = floor
	return nil
}

func (l *modelLog) grantOrRevoke(c *wire.Command, d *decision) error {
	q, err := history.DecodeLeaseRequest(c.Value)
	switch _, exists := l.leases[q.ID]; {
	case c.Op == api.OpGrant && exists:
		d.code = api.CodeLeaseExists
	case c.Op == api.OpGrant:
		ttl := max(q.TTL, history.MinTTL)
		l.startLease(q.ID, ttl)
		d.answer.Leases = []history.Lease{{ID: q.ID, TTL: ttl, Remaining: ttl}}
	case exists:
		l.endLease(q.ID)
	default:
		d.code = api.CodeLeaseNotFound
	}
	return err
}

func (l *modelLog) renewOrExpire(c *wire.Command, d *decision) error {
	r := wire.NewReader(c.Value)
	r.Byte("format")
	for range r.Uvarint("leases") {
		id := history.LeaseID(r.Uvarint("lease"))
		lease, exists := l.leases[id]
		if c.Op == api.OpRenew {
			d.answer.Leases = append(d.answer.Leases, history.Lease{ID: id, TTL: lease.ttl})
			if exists {
				l.startLease(id, lease.ttl)
			}
		} else if seen := time.Duration(r.Uvarint("deadline")) * time.Millisecond; exists && seen == lease.deadline && l.clock > seen {
			l.endLease(id)
			l.expired(id)
		}
	}
	return r.Done()
}

func (l *modelLog) load(index uint64, request []byte, d *decision) error {
	q, err := history.DecodeLoad(request)
	switch {
	case err != nil:
		return err
	case q.Step == history.LoadBegin && !l.closed && len(l.rows)+len(l.leases) > 0,
		q.Step == history.LoadRows && !l.closed, q.Step == history.LoadOpen && !l.closed && l.revision < q.Revision:
		d.code = api.CodePreconditionFailed
	case q.Step == history.LoadBegin:
		l.switchOn(index)
		l.closed = true
	case q.Step == history.LoadRows:
		for _, lease := range q.Leases {
			l.startLease(lease.ID, lease.TTL)
		}
		l.rows = maps.Clone(l.rows)
		for _, row := range q.Rows {
			l.rows[row.Key], l.revision = row, max(l.revision, row.Modified)
		}
		maps.DeleteFunc(l.rows, func(key string, _ history.Row) bool { return slices.Contains(q.Deletes, key) })
	case l.closed:
		l.revision = max(l.revision, q.Revision)
		l.closed, l.floor, l.loadedAt, l.rowsAt[l.revision] = false, l.revision, l.revision, l.rows
	}
	return nil
}
