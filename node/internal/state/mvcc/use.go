package mvcc

import (
	"bytes"
	"errors"
	"math"
	"time"

	"tidal/node/api"
	"tidal/node/internal/disk/store"
)

// KeyUse is the space of one key in a table. Bytes are those of keys and values.
type KeyUse struct {
	Key     []byte
	Current bool  // the row exists
	Bytes   int64 // of the row
	// Versions and History are the number and the bytes of the earlier rows that can still be read.
	Versions, History int64
	// Compacted holds the bytes of the earlier rows that wait to be trimmed.
	Compacted int64
	Changes   int64 // recent puts and deletes
}

// useWalk reads the rows and the past heads of a table side by side. Both are in the order of the rows' keys.
type useWalk struct {
	rows, past        *store.View
	hasRow, hasPast   bool
	pastKey           []byte // of the row that the current past head belongs to
	replacedAt        int64  // the revision that replaced that head
	floor, recentFrom int64
}

// WalkUse calls f for each key that has a row or a past, in order. The KeyUse is valid during the call. It reads no value
// that is stored apart. view covers all keyspaces of the table, and shows the state s, which is nil for a table without
// history. Changes counts those from a time on the table's clock.
func WalkUse(view *store.View, table api.TableID, s *State, since time.Duration, f func(*KeyUse) error) (err error) {
	d := data{keys: newKeys(table), src: view}
	w := useWalk{recentFrom: math.MaxInt64}
	if s != nil {
		d.state = *s
		w.floor = s.Oldest()
		if w.recentFrom, err = d.firstSince(since); err != nil {
			return err
		}
	}
	if w.rows, err = view.View(bytes.Clone(d.start(SubRow)), bytes.Clone(d.end(SubRow))); err != nil {
		return err
	}
	if w.past, err = view.View(bytes.Clone(d.start(SubPast)), bytes.Clone(d.end(SubPast))); err != nil {
		return errors.Join(err, w.rows.Close())
	}
	err = w.run(f)
	return errors.Join(err, w.rows.Close(), w.past.Close())
}

// firstSince returns the first revision that is not trimmed, and not older than a time on the table's clock.
func (d *data) firstSince(since time.Duration) (int64, error) {
	if d.state.Closed {
		return d.state.Revision + 1, nil
	}
	old, _, err := d.lastRevision(max(d.state.kept, 1), d.state.Revision, func(e *event) bool { return e.clock < since })
	return old + 1, err
}

func (w *useWalk) run(f func(*KeyUse) error) error {
	w.hasRow = w.rows.Seek(nil)
	err := w.readPast(w.past.Seek(nil))
	var use KeyUse
	for err == nil && (w.hasRow || w.hasPast) {
		key := w.pastKey
		if w.hasRow && (!w.hasPast || bytes.Compare(w.rows.Key()[prefixBytes:], key) < 0) {
			key = w.rows.Key()[prefixBytes:]
		}
		use = KeyUse{Key: append(use.Key[:0], key...)}
		if err = w.measure(&use); err == nil {
			err = f(&use)
		}
	}
	return err
}

// readPast takes the result of a move of the view of past heads.
func (w *useWalk) readPast(valid bool) error {
	w.hasPast = valid
	if !valid {
		return nil
	}
	shared, at, err := splitPast(w.past.Key())
	if err == nil {
		w.pastKey = appendUnescaped(w.pastKey[:0], shared)
		w.replacedAt = at.Revision
	}
	return err
}

// measure fills in a key's use, and moves both views past the key.
func (w *useWalk) measure(use *KeyUse) error {
	var current Head
	if w.hasRow && bytes.Equal(w.rows.Key()[prefixBytes:], use.Key) {
		var err error
		if current, err = DecodeHead(w.rows.Value()); err != nil {
			return err
		}
		use.Current = true
		use.Bytes = int64(len(use.Key) + current.Size)
		w.countCreation(use, &current)
		w.hasRow = w.rows.Next()
	}
	for counted := uint64(0); w.hasPast && bytes.Equal(w.pastKey, use.Key); {
		h, err := DecodeHead(w.past.Value())
		if err != nil {
			return err
		}
		size := int64(len(use.Key))
		if shared := h.Apart() && (h.number == counted || h.number == current.number); !shared { // a put can keep the value
			size += int64(h.Size)
		}
		if w.replacedAt > w.floor {
			use.Versions++
			use.History += size
			counted = h.number
		} else {
			use.Compacted += size
		}
		if w.replacedAt >= w.recentFrom {
			use.Changes++
		}
		w.countCreation(use, &h)
		if err = w.readPast(w.past.Next()); err != nil {
			return err
		}
	}
	return nil
}

// countCreation counts the only kind of change that leaves no past head.
func (w *useWalk) countCreation(use *KeyUse, h *Head) {
	if h.writes == 1 && h.Modified >= w.recentFrom {
		use.Changes++
	}
}
