package mvcc

import (
	"cmp"

	"tidal/node/internal/format/history"
	"tidal/node/kit/defects"
)

// load applies a step of a restore or an import.
func (w *Writer) load(request []byte) error {
	l, err := history.DecodeLoad(request)
	switch {
	case err != nil:
		return err
	case l.Step == history.LoadBegin:
		return w.beginLoad()
	case l.Step == history.LoadOpen:
		return w.endLoad(l.Revision)
	case !w.state.Closed:
		return refusalError(NotClosed)
	}
	if err = w.checkLoad(l); err != nil {
		return err
	}
	return w.loadRows(l)
}

func (w *Writer) beginLoad() error {
	if w.state.Closed {
		return nil
	}
	if w.state.Leases > 0 {
		return refusalError(NotEmpty)
	}
	err := w.each(history.Span{}, latest(), func(_, _ []byte) error { return refusalError(NotEmpty) })
	w.state.Closed = err == nil
	return err
}

// endLoad opens the table. Any history from before the load is below the floor, and is trimmed at once.
func (w *Writer) endLoad(revision int64) error {
	s := &w.state
	switch {
	case !s.Closed && s.Revision < revision:
		return refusalError(NotClosed)
	case !s.Closed:
		return nil
	case !defects.On(w.defect == OpenKeepsRevision):
		s.Revision = max(s.Revision, revision)
	}
	s.Closed = false
	w.discardPast()
	return nil
}

func (w *Writer) checkLoad(l *history.Load) error {
	p := plan{budget: applyBudget(false)}
	rows := map[history.LeaseID]int64{}
	leases := w.state.Leases
	for _, loaded := range l.Leases {
		old, found, err := w.findLease(loaded.ID)
		if err != nil {
			return err
		}
		rows[loaded.ID] = old.rows
		if !found {
			leases++
		}
	}
	if leases > history.MaxLeases {
		return refusalError(TooManyLeases)
	}
	for i := range l.Rows {
		id := l.Rows[i].Lease
		if id == 0 {
			continue
		}
		if _, known := rows[id]; !known {
			old, err := w.existingLease(id)
			if err != nil {
				return err
			}
			rows[id] = old.rows
		}
		stored, err := w.current(l.Rows[i].Key)
		if err = cmp.Or(err, p.join(id, rows[id], l.Rows[i].Key, stored)); err != nil {
			return err
		}
	}
	return nil
}

// loadRows writes leases and rows. It makes no events, since nobody can watch a closed table.
func (w *Writer) loadRows(l *history.Load) error {
	for _, loaded := range l.Leases {
		old, found, err := w.findLease(loaded.ID)
		if err != nil {
			return err
		}
		if !found {
			w.state.Leases++
		}
		old.ttl = GrantedTTL(loaded.TTL)
		w.restart(loaded.ID, old) // the clock stands still until the table opens
	}
	for i := range l.Rows {
		row := &l.Rows[i]
		h := Head{Modified: row.Modified, created: row.Created, writes: row.Writes, lease: row.Lease}
		w.storeValue(&h, row.Value)
		w.state.Revision = max(w.state.Revision, row.Modified)
		if err := w.overwrite(row.Key, &h); err != nil {
			return err
		}
	}
	for _, key := range l.Deletes {
		if err := w.overwrite(key, nil); err != nil {
			return err
		}
	}
	return w.saveRowCounts()
}

// overwrite replaces a row without keeping its past. h is nil for a delete.
func (w *Writer) overwrite(key string, h *Head) error {
	old, err := w.previous(key)
	if err != nil {
		return err
	}
	if old.Apart() {
		w.b.Delete(w.value(old.number))
	}
	w.replace(key, &old, h)
	return nil
}
