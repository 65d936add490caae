package mvcc

import (
	"cmp"
	"time"

	"tidal/node/api"
	"tidal/node/internal/disk/store"
	"tidal/node/internal/format/history"
)

// A bulk delete has the effect of an ordinary one, and takes no memory for a row without a lease. Its past heads and its
// events are in the order of the rows, so the store reads them from views of the rows while it writes its files.

const (
	// MaxBulkBytes limits what a bulk delete writes into the history: each row's key twice, and its head.
	MaxBulkBytes = 512 << 20
	// MaxBulkLeased limits its rows that belong to a lease, by history.Weight. The batch holds their detachments.
	MaxBulkLeased = 4 * history.MaxRows
)

// checkBulk refuses a bulk delete beyond its limits.
func (d *data) checkBulk(span history.Span) error {
	rows := 0
	leased := 0
	size := 0
	return d.each(span, latest(), func(key, stored []byte) error {
		h, err := DecodeHead(stored)
		rows += history.Weight(len(key))
		size += 2*len(key) + len(stored)
		if h.lease != 0 {
			leased += history.Weight(len(key))
		}
		if err == nil && (rows > history.MaxDeleted || leased > MaxBulkLeased || size > MaxBulkBytes) {
			return refusalError(TooManyDeleted)
		}
		return err
	})
}

// deleteBulk deletes the rows of a span.
func (w *Writer) deleteBulk(span history.Span) error {
	first := history.Cursor{Revision: w.state.Revision + 1, N: w.n}
	err := w.each(span, latest(), func(key, stored []byte) error {
		h, err := DecodeHead(stored)
		c := api.Change{Key: string(key), Delete: true}
		if err == nil && w.n == first.N { // a later tick in the same batch may read the first event of the revision
			w.write(c, &previous{h, stored}, nil, 0)
			return nil
		}
		if h.lease != 0 {
			w.detach(h.lease, c.Key)
		}
		w.n++
		w.onChange(Change{c, uint64(first.Revision)})
		return err
	})
	if err != nil {
		return err
	}
	for _, ofEvents := range []bool{false, true} {
		rows, err := w.b.View(w.rowBounds(span))
		if err != nil {
			return err
		}
		w.b.SetRun(&deletions{keys: newKeys(w.table), rows: rows, at: first, clock: w.state.Clock, ofEvents: ofEvents})
	}
	lo, hi := w.rowBounds(span)
	w.records.deleteRange(w.b, lo, hi)
	return nil
}

// deletions is the store.Run of a bulk delete's past heads, or of its events.
type deletions struct {
	keys

	rows     *store.View
	at       history.Cursor // of the last change
	clock    time.Duration
	ofEvents bool

	begun  bool
	record []byte
	err    error
}

// Next implements store.Run.
func (d *deletions) Next() (key, value []byte) {
	var more bool
	if d.begun {
		more = d.rows.Next()
	} else {
		more = d.rows.Seek(nil)
		d.begun = true
	}
	if !more {
		return nil, nil
	}
	d.at.N++
	row := string(d.rows.Key()[prefixBytes:])
	if !d.ofEvents {
		return d.past(row, d.at), d.rows.Value()
	}
	h, err := DecodeHead(d.rows.Value())
	if err != nil {
		d.err = err
		return nil, nil
	}
	d.record = appendEvent(d.record[:0], &event{clock: d.clock, replaced: true, frees: h.number}, row)
	return d.event(d.at), d.record
}

// Close implements store.Run.
func (d *deletions) Close() error { return cmp.Or(d.rows.Close(), d.err) }
