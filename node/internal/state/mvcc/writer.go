package mvcc

import (
	"errors"
	"fmt"
	"time"

	"tidal/node/api"
	"tidal/node/internal/disk/store"
	"tidal/node/internal/format/history"
	"tidal/node/internal/format/wire"
	"tidal/node/kit/defects"
)

// Change is the effect of a command on one row. A put that keeps a value stored apart has no Value.
type Change struct {
	api.Change

	Version uint64 // of the write
}

// Writer applies the committed commands of one history table to a batch of the database.
//
// A command that changes rows creates the table's next revision. For example, a put to an existing
// row at revision 7 stores the row's new head with revision 8, keeps the old head for reads of
// earlier revisions, and adds an event for watches. All replicas must get the same result, so the
// Writer reads no clock, and its reads see the earlier writes of the open batch.
//
// Only the raft loop may use a Writer. An error from it is fatal for the replica. A command that is
// refused is not an error: it changes nothing, and its Outcome has the reason.
type Writer struct {
	data

	table            api.TableID
	b                *store.Batch
	records          records
	n                uint32                    // changes so far in the next revision
	unsavedRowCounts map[history.LeaseID]int64 // changes of the leases' row counts that are not stored yet
	record           []byte                    // buffer for values of the database
	committed        int64                     // revision that the database shows
	stamp            wire.Stamp                // of the current command
	onChange         func(Change)
}

// Start returns the state of a table at its switch to history. version is at least that of any row
// that the table has had, or 0 if it was never written.
func Start(version uint64) State {
	v := int64(version)
	return State{Revision: max(v, 1), Floor: v, kept: v}
}

// NewWriter returns the writer of a table with a stored state. It calls onChange for each row that
// it writes or deletes, except in a load; the value is valid during the call.
func NewWriter(table api.TableID, s State, onChange func(Change)) *Writer {
	w := &Writer{
		data:             data{keys: newKeys(table), state: s},
		records:          records{keys: newKeys(table), index: map[string]int{}},
		table:            table,
		unsavedRowCounts: map[history.LeaseID]int64{},
		committed:        s.Revision,
		onChange:         onChange,
	}
	w.get = func(key []byte) ([]byte, error) { return w.records.get(w.b, key) }
	return w
}

// UseCache gives the writer a cache, before its first command.
func (w *Writer) UseCache(c *Cache) { w.records.cache = c }

// InjectDefect gives the writer a defect, before its first command.
func (w *Writer) InjectDefect(d Defect) {
	w.defect = d
	w.records.defect = d
}

// Closed reports whether the table refuses the commands of clients.
func (w *Writer) Closed() bool { return w.state.Closed }

// State returns the state after the last command. The caller stores it with the command's batch.
func (w *Writer) State() State { return w.state }

// Advance adds the time before an entry to the clock.
func (w *Writer) Advance(elapsed time.Duration) {
	if !w.state.Closed {
		w.state.Clock += elapsed
	}
}

// Committed notifies the writer that all batches passed to it are in the database.
func (w *Writer) Committed() {
	w.records.committed()
	w.b = nil
	w.src = nil
	w.committed = w.state.Revision
}

// Version returns the revision that wrote a row, or 0 if there is none.
func (w *Writer) Version(b *store.Batch, key string) (uint64, error) {
	w.b = b
	w.src = b
	stored, err := w.current(key)
	if err != nil || stored == nil {
		return 0, err
	}
	h, err := DecodeHead(stored)
	return uint64(h.Modified), err
}

// Apply writes the effect of a command into b. The caller evaluates the conditions of a put or a
// delete.
func (w *Writer) Apply(b *store.Batch, c *wire.Command) (*Outcome, error) {
	w.b = b
	w.src = b
	w.takeStamp(c.Stamp)
	o := &Outcome{}
	err := w.execute(c, o)
	if refusal, refused := errors.AsType[refusalError](err); refused {
		o.Refusal = Refusal(refusal)
		err = nil
	}
	o.Revision = w.state.Revision
	o.Floor = w.state.Floor
	return o, err
}

func (w *Writer) execute(c *wire.Command, o *Outcome) error {
	switch {
	case c.Op == wire.OpConfigure:
		return w.configure(c.Value)
	case c.Op == wire.OpTick:
		return w.tick(c.Value)
	case c.Op == api.OpLoad:
		return w.load(c.Value)
	case w.state.Closed:
		return refusalError(Closed)
	}
	switch c.Op {
	case api.OpPut, api.OpDelete, api.OpBatch, api.OpTxn:
		t, err := txnOf(c)
		if err != nil {
			return err
		}
		return w.txn(t, applyBudget(c.WideDelete), o)
	case api.OpCompact:
		return w.compact(c.Value)
	case api.OpGrant:
		return w.grant(c.Value)
	case api.OpRevoke:
		return w.revoke(c.Value)
	case api.OpRenew:
		return w.renew(c.Value, o)
	case wire.OpExpire:
		return w.expire(c.Value)
	default:
		return fmt.Errorf("operation %s: %w", c.Op, wire.ErrNewer)
	}
}

// txnOf returns a write of rows as a transaction.
func txnOf(c *wire.Command) (*history.Txn, error) {
	op := func(key string, value []byte, isDelete bool) history.Op {
		if isDelete {
			return history.Op{Delete: &history.Delete{Span: history.Key(key)}}
		}
		return history.Op{Put: &history.Put{Key: key, Value: value}}
	}
	switch c.Op {
	case api.OpTxn:
		return history.DecodeTxn(c.Value)
	case api.OpBatch:
		each := wire.ReadChanges(c.Value)
		t := &history.Txn{Then: make([]history.Op, 0, each.Len())}
		for each.Next() {
			t.Then = append(t.Then, op(string(each.Key), each.Value, each.Delete))
		}
		return t, each.Err()
	default:
		return &history.Txn{Then: []history.Op{op(c.Key, c.Value, c.Op == api.OpDelete)}}, nil
	}
}

// txn runs the writes of a transaction. Its reads are left to Replay.
func (w *Writer) txn(t *history.Txn, b budget, o *Outcome) error {
	p, err := w.prepare(t, b)
	for i := 0; err == nil && i < len(p.ops); i++ {
		switch op := p.ops[i]; {
		case op.Put != nil:
			err = w.put(op.Put)
		case op.Delete != nil && op.Delete == p.bulk:
			err = w.deleteBulk(op.Delete.Span)
		case op.Delete != nil:
			err = w.deleteSpan(op.Delete.Span)
		}
	}
	if err != nil {
		return err
	}
	o.Branches = p.branches
	o.Changes = w.n
	if defects.On(w.defect == EmptyTakesRevision) && w.n == 0 {
		w.state.Revision++
	}
	return w.endRevision()
}

// endRevision makes the changes so far a revision, if there are any.
func (w *Writer) endRevision() error {
	if w.n > 0 {
		w.state.Revision++
		w.n = 0
	}
	return w.saveRowCounts()
}

// previous is the head that a change replaces. stored is nil if the row is new.
type previous struct {
	Head

	stored []byte
}

func (w *Writer) previous(key string) (previous, error) {
	stored, err := w.current(key)
	if err != nil || stored == nil {
		return previous{}, err
	}
	h, err := DecodeHead(stored)
	return previous{h, stored}, err
}

func (w *Writer) put(p *history.Put) error {
	old, err := w.previous(p.Key)
	if err != nil {
		return err
	}
	h := Head{Modified: w.state.Revision + 1, n: w.n, created: old.created, writes: old.writes + 1, lease: p.Lease}
	if old.stored == nil {
		h.created = h.Modified
	}
	if p.KeepLease {
		h.lease = old.lease
	}
	if p.TTL != 0 {
		if h.lease, err = w.grantOwn(p.TTL); err != nil {
			return err
		}
	}
	value := p.Value
	if p.KeepValue {
		value = old.inline
		h.number = old.number
		h.Size = old.Size
	}
	if !h.Apart() {
		w.storeValue(&h, value)
	}
	ttl, err := w.labelTTL(h.lease)
	if err != nil {
		return err
	}
	w.write(api.Change{Key: p.Key, Value: value}, &old, &h, ttl)
	return nil
}

// storeValue makes a value that of a head.
func (w *Writer) storeValue(h *Head, value []byte) {
	h.Size = len(value)
	if h.Size <= maxInline {
		h.inline = value
		return
	}
	w.state.values++
	h.number = w.state.values
	w.b.Set(w.value(h.number), value)
}

func (w *Writer) deleteSpan(span history.Span) error {
	return w.each(span, latest(), func(key, stored []byte) error {
		h, err := DecodeHead(stored)
		if err != nil || (defects.On(w.defect == DeleteMissesBatch) && !span.Single() && h.Modified > w.committed) {
			return err
		}
		w.write(api.Change{Key: string(key), Delete: true}, &previous{h, stored}, nil, 0)
		return nil
	})
}

// write makes a change the next one of the next revision. h is nil for a delete, and ttl is that of
// its label.
func (w *Writer) write(c api.Change, old *previous, h *Head, ttl int64) {
	at := history.Cursor{Revision: w.state.Revision + 1, N: w.n}
	w.n++
	e := event{clock: w.state.Clock, replaced: old.stored != nil, label: history.Label{TTL: ttl}}
	if at.N == 0 {
		e.label.Stamp = w.stamp
	}
	if h == nil || h.number != old.number || defects.On(w.defect == TrimFreesKeptValue) {
		e.frees = old.number
	}
	if e.replaced {
		w.b.Set(w.past(c.Key, at), old.stored)
	}
	w.record = appendEvent(w.record[:0], &e, c.Key)
	if h != nil {
		w.record = appendHead(w.record, h)
	}
	w.b.Set(w.event(at), w.record)
	w.replace(c.Key, old, h)
	w.onChange(Change{c, uint64(at.Revision)})
}

// replace changes the current head of a row, and moves the row between leases. h is nil for a delete.
func (w *Writer) replace(key string, old *previous, h *Head) {
	var to history.LeaseID
	if h == nil {
		w.records.delete(w.b, w.row(key))
	} else {
		w.record = appendHead(w.record[:0], h)
		to = h.lease
		w.records.set(w.b, w.row(key), w.record)
	}
	if old.lease != to && old.lease != 0 {
		w.detach(old.lease, key)
	}
	if old.lease != to && to != 0 {
		w.b.Set(w.attached(to, key), nil)
		w.unsavedRowCounts[to] += int64(history.Weight(len(key)))
	}
}

func (w *Writer) detach(id history.LeaseID, key string) {
	w.b.Delete(w.attached(id, key))
	w.unsavedRowCounts[id] -= int64(history.Weight(len(key)))
}
