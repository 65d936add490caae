package store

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
func (m Meter) Spend(bytes int) error {
	if m == nil {
		return nil
	}
	return m(1 + bytes/rowBytes)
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
func (b *Batch) spend(bytes int) bool {
	if b.err == nil {
		b.err = b.meter.Spend(bytes)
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
	bytes := 0
	if valid {
		value := v.it.LazyValue()
		bytes = len(v.it.Key()) + value.Len()
	}
	if v.err == nil {
		v.err = v.meter.Spend(bytes)
	}
	return valid && v.err == nil
}
