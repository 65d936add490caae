package store

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"sync/atomic"
	"time"

	"github.com/cockroachdb/pebble/v2"
)

// View is a point-in-time view of a key range. It uses an iterator rather than a pebble snapshot, because an excise
// removes data from snapshots but not from open iterators. It pins its files and memtables until Close. It is not safe
// for concurrent use.
type View struct {
	it    *pebble.Iterator
	meter Meter
	err   error // of the meter
	// unmetered counts the deleted keys that the view has stepped over, and has not reported yet.
	unmetered int

	lo, hi  []byte
	skips   *skipLog
	readers *readers
}

// View opens a view of the range [lo, hi).
func (d *DB) View(lo, hi []byte) (*View, error) {
	return openView(&View{skips: &d.skips, readers: &d.readers}, lo, hi, d.db.NewIter)
}

// View opens a view of the range [lo, hi) with the batch's changes so far. It must be closed before the batch ends.
func (b *Batch) View(lo, hi []byte) (*View, error) {
	if err := b.index(); err != nil {
		return nil, err
	}
	return openView(&View{meter: b.meter, skips: &b.db.skips, readers: &b.db.readers}, lo, hi, b.b.NewIter)
}

// View opens another view of the same moment. Its range need not lie within that of v.
func (v *View) View(lo, hi []byte) (*View, error) {
	return openView(&View{meter: v.meter, skips: v.skips, readers: v.readers}, lo, hi, func(o *pebble.IterOptions) (*pebble.Iterator, error) {
		return v.it.Clone(pebble.CloneOptions{IterOptions: o})
	})
}

func openView(v *View, lo, hi []byte, open func(*pebble.IterOptions) (*pebble.Iterator, error)) (*View, error) {
	if err := v.readers.begin(); err != nil {
		return nil, err
	}
	it, err := open(&pebble.IterOptions{LowerBound: lo, UpperBound: hi, SkipPoint: v.visit})
	if err != nil {
		v.readers.end()
		return nil, fmt.Errorf("view the database: %w", err)
	}
	v.it = it
	// callers reuse their buffers
	v.lo = bytes.Clone(lo)
	v.hi = bytes.Clone(hi)
	return v, nil
}

// Seek moves to the first key at or after key, and reports whether there is one.
func (v *View) Seek(key []byte) bool { return v.moved(v.it.SeekGE(key)) }

// Next goes to the next key, and reports whether there is one. A key is its own prefix, and pebble's Next would step over
// each overwritten version of it.
func (v *View) Next() bool { return v.moved(v.it.NextPrefix()) }

// Key returns the current key, which is valid until the view moves.
func (v *View) Key() []byte { return v.it.Key() }

// Value returns the current value, which is valid until the view moves.
func (v *View) Value() []byte { return v.it.Value() }

// Get returns a copy of the value of a key within the view's range, and whether the key exists. Only Seek may follow,
// not Next.
func (v *View) Get(key []byte) (value []byte, found bool, err error) {
	if !v.moved(v.it.SeekPrefixGE(key)) { // a key is its own prefix, so this uses the Bloom filters
		return nil, false, v.Err()
	}
	return bytes.Clone(v.it.Value()), true, v.it.Error()
}

// Err returns the iteration error, if any.
func (v *View) Err() error { return cmp.Or(v.it.Error(), v.err) }

// Close releases the view, and returns the iteration error.
func (v *View) Close() error {
	defer v.readers.end()
	v.reportSkipped()
	return cmp.Or(v.it.Close(), v.err)
}

// Get is DB.Get with the batch's changes so far.
func (b *Batch) Get(key []byte) (value []byte, found bool, err error) {
	if err = b.index(); err != nil {
		return nil, false, err
	}
	return b.read(b.b, key)
}

// GetCommitted is Get for a key that the batch has not changed. It spares the batch an index.
func (b *Batch) GetCommitted(key []byte) (value []byte, found bool, err error) {
	return b.read(b.db.db, key)
}

func (b *Batch) read(from pebble.Reader, key []byte) (value []byte, found bool, err error) {
	value, found, err = get(from, key)
	if err == nil && !b.spend(len(key)+len(value)) {
		return nil, false, b.err
	}
	return value, found, err
}

// index makes the batch readable. An index slows every change, so a batch gets one only when it is first read.
func (b *Batch) index() error {
	if b.err != nil || b.b.Indexed() {
		return b.err
	}
	plain := b.b
	b.b = b.db.db.NewIndexedBatch()
	if err := errors.Join(b.b.Apply(plain, nil), plain.Close()); err != nil {
		b.err = fmt.Errorf("index a batch: %w", err)
	}
	return b.err
}

const (
	// rowBytes is the amount of data that takes about as long to read or write as one small row.
	rowBytes = 1 << 10
	// skippedRows is the number of deleted keys that a view reports at a time. Fewer are not reported: their number
	// depends on the compactions, and would make the simulator's runs differ.
	skippedRows = 1024
)

// Meter is told of the work of a batch or a view, in rows: one for each key that is read or written, and one more for
// each KiB, or 0 while the batch only waits. It may block. Its error ends the work: reads and Commit return it.
type Meter func(rows int) error

// Spend reports one key with so many bytes. A nil Meter counts nothing.
func (m Meter) Spend(size int) error {
	if m == nil {
		return nil
	}
	return m(1 + size/rowBytes)
}

// SetMeter reports the batch's further reads and writes to m, and those of the views that it opens from here on.
func (b *Batch) SetMeter(m Meter) {
	b.meter = nil
	if m != nil {
		b.meter = func(rows int) error {
			b.metered += rows
			return m(rows)
		}
	}
}

// Metered returns the rows that the batch and its views have reported to a meter.
func (b *Batch) Metered() int { return b.metered }

// SetMeter reports the view's further reads to m, and those of the views that it opens from here on.
func (v *View) SetMeter(m Meter) { v.meter = m }

// spend reports one key to the batch's meter, and whether the batch is still usable.
func (b *Batch) spend(size int) bool {
	if b.err == nil {
		b.err = b.meter.Spend(size)
	}
	return b.err == nil
}

// visit counts a key that pebble has reached, which may be a deleted one: a single move can step over millions. It is
// the view's SkipPoint, whose result must depend only on the key. It skips nothing.
func (v *View) visit([]byte) (skip bool) {
	v.unmetered++
	if v.unmetered > skippedRows && v.meter != nil && v.err == nil {
		v.err = v.meter(skippedRows)
		v.unmetered -= skippedRows
	}
	return false
}

// moved reports a move to the view's meter. It returns valid, or false if the meter has failed.
func (v *View) moved(valid bool) bool {
	if valid {
		v.unmetered--
	}
	if v.meter == nil {
		return valid
	}
	size := 0
	if valid {
		value := v.it.LazyValue()
		size = len(v.it.Key()) + value.Len()
	}
	if v.err == nil {
		v.err = v.meter.Spend(size)
	}
	return valid && v.err == nil
}

// ErrClosed is the error of a read that begins after Close was called.
var ErrClosed = errors.New("the database is closed")

const (
	// lastReadsTimeout limits how long Close waits for reads. A view that is still open after this
	// time has probably been forgotten, and pebble then reports it as an error of Close.
	lastReadsTimeout = 2 * time.Second
	lastReadsPoll    = time.Millisecond
)

// readers counts the reads that are in progress, because pebble panics if it is read after it was
// closed. A stopping node waits for everything that writes. It only cancels what reads for a
// client, such as the feed of a watch, and that goroutine may still be on its way to the database.
type readers struct {
	inProgress atomic.Int64
	isClosed   atomic.Bool
}

// begin admits a read. Unless it returns an error, the caller must call end.
func (r *readers) begin() error {
	// The read is counted first, so either close sees the read, or the read sees isClosed.
	r.inProgress.Add(1)
	if r.isClosed.Load() {
		r.end()
		return ErrClosed
	}
	return nil
}

func (r *readers) end() { r.inProgress.Add(-1) }

// close refuses new reads, and waits for those that are in progress.
func (r *readers) close() {
	r.isClosed.Store(true)
	deadline := time.Now().Add(lastReadsTimeout)
	poll := time.NewTicker(lastReadsPoll)
	defer poll.Stop()
	for r.inProgress.Load() > 0 && time.Now().Before(deadline) {
		<-poll.C
	}
}
