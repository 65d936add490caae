package table

import (
	"errors"
	"fmt"

	"tidal/node/api"
	"tidal/node/internal/disk/store"
	"tidal/node/internal/format/history"
	"tidal/node/internal/format/wire"
	"tidal/node/internal/state/mvcc"
)

// ErrNoHistory reports that the database has no replica of a table that was switched to history.
var ErrNoHistory = errors.New("the table has no history here")

// History returns the state of a history table as of the last Committed, or nil for another table. It may be called
// from any goroutine, and the result must not be modified.
func (m *Machine) History() *mvcc.State { return m.published.Load() }

// InjectHistoryDefect gives a history table a defect, before the machine's first entry.
func (m *Machine) InjectHistoryDefect(d mvcc.Defect) {
	m.historyDefect = d
	if m.history != nil {
		m.history.InjectDefect(d)
	}
}

// UseCache gives the machine the node's cache of heads, before its first entry.
func (m *Machine) UseCache(c *mvcc.Cache) {
	m.cache = c
	if m.history != nil {
		m.history.UseCache(c)
	}
}

func (m *Machine) newWriter(s mvcc.State) *mvcc.Writer {
	w := mvcc.NewWriter(m.id, s, m.report)
	w.InjectDefect(m.historyDefect)
	w.UseCache(m.cache)
	return w
}

// switchToHistory applies a command that may give a table history. The table has it only if the command succeeds.
func (m *Machine) switchToHistory(b *store.Batch, index uint64, c *wire.Command) (result, error) {
	written := m.ids.nonEmpty() || m.generated.evicted > 0 || m.keyed.evicted > 0
	err := mvcc.Rows(b, m.id, history.Span{}, func(history.Row) error {
		written = true
		return store.ErrStop
	})
	if err != nil {
		return result{}, err
	}
	if !written {
		index = 0
	}
	w := m.newWriter(mvcc.Start(index))
	o, err := w.Apply(b, c)
	if err == nil && o.Refusal == 0 && (c.Op == wire.OpConfigure || w.State().Closed) {
		m.history = w
	}
	return historyResult(c, o), err
}

// historyResult returns what the dedup cache keeps of an outcome.
func historyResult(c *wire.Command, o *mvcc.Outcome) result {
	if o.Refusal == 0 && (c.Op == api.OpPut || c.Op == api.OpDelete || c.Op == api.OpBatch) {
		return result{outcome: outcomeDone, version: uint64(o.Revision)}
	}
	return result{outcome: outcomeHistory, history: o}
}

// OpenHistory returns a reader of a history table as it is now, or ErrNoHistory. The caller closes it.
func OpenHistory(db mvcc.Viewer, id api.TableID) (*mvcc.Reader, error) {
	view, err := db.View(stateRange(id))
	if err != nil {
		return nil, err
	}
	record, err := readClock(view, id)
	if err == nil && record.history == nil {
		err = ErrNoHistory
	}
	if err != nil {
		return nil, errors.Join(fmt.Errorf("table %s: %w", id, err), view.Close())
	}
	return mvcc.NewReader(view, id, *record.history), nil
}

// HistoryIn returns the state of a history table in the result of View, or nil for another table.
func HistoryIn(view *store.View, id api.TableID) (*mvcc.State, error) {
	record, err := readClock(view, id)
	return record.history, err
}

// stateRange returns the bounds of all keyspaces of a table's state machine.
func stateRange(id api.TableID) (lo, hi []byte) {
	return store.GroupKey(uint64(id), store.SubState), store.GroupKey(uint64(id), store.SubBeyond)
}
