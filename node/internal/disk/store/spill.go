package store

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/cockroachdb/pebble/v2"
)

const (
	// Pebble commits a batch in one step, in which no other batch can commit. These sizes take about 50 ms.
	spillBytes   = memtableBytes
	spillChanges = 64 << 10

	spillFolder    = "spill"
	spillFileBytes = 8 << 20 // like the files of level 0
	comparesPerRow = 16

	// A batch is sorted in memory if it has so many changes, and they are on average so small that a copy costs little.
	sortedChanges     = 32
	sortedChangeBytes = 512
)

// operation is one change of a batch. The value of a range deletion is the range's end.
type operation struct {
	key, value []byte
	order      int32 // in the batch
	kind       pebble.InternalKeyKind
}

// Len returns the bytes of the batch's changes in memory. It may be called while the meter blocks.
func (b *Batch) Len() int {
	if b.growingFrom > 0 {
		return b.growingFrom
	}
	return b.b.Len()
}

// Spilled reports whether Spill has moved the batch's changes into files.
func (b *Batch) Spilled() bool { return len(b.files) > 0 }

// Spill moves the changes of a very large batch into files, so that Commit only has to link these into the database.
// Unlike Commit it reports its work to the meter, and delays no other batch. A smaller batch stays in memory, where it
// may be sorted.
//
// A spilled batch cannot be read, and takes only keys that sort before or after all of its earlier ones. Its Commit is
// durable, but does not make earlier batches so.
func (b *Batch) Spill() error {
	changes := int(b.b.Count())
	switch {
	case b.err != nil:
	case b.b.Len() >= b.db.spillBytes || changes >= spillChanges || b.HasRuns():
		b.err = b.writeFiles()
	case changes >= sortedChanges && b.b.Len() <= changes*sortedChangeBytes:
		b.err = b.sortInMemory()
	}
	return b.err
}

// sortInMemory puts the changes into the order of their keys. Pebble searches its memtable for each key of a batch, unless
// the key belongs right behind the one before. A write to a history table alternates between three keyspaces.
func (b *Batch) sortInMemory() error {
	ops, err := b.sorted()
	if err != nil {
		return err
	}

	ordered := b.db.db.NewBatchWithSize(b.b.Len(), pebble.WithMaxRetainedSizeBytes(retainedBatch))
	for i := 0; i < len(ops) && err == nil; i++ {
		switch o := &ops[i]; {
		case o.kind == pebble.InternalKeyKindSet:
			err = ordered.Set(o.key, o.value, nil)
		case o.isRange():
			err = ordered.DeleteRange(o.key, o.value, nil)
		default:
			err = ordered.Delete(o.key, nil)
		}
	}

	unordered := b.b
	b.b = ordered
	return errors.Join(err, unordered.Close())
}

// writeFiles moves the changes from memory into files.
func (b *Batch) writeFiles() error {
	ops, err := b.sorted()
	if err == nil {
		err = b.db.MakeFolder(b.db.fs.PathJoin(b.db.dir, spillFolder))
	}
	for m := b.newMerger(ops); err == nil && m.peek() != nil; {
		err = b.writeFile(m)
	}
	if err = errors.Join(err, b.closeRuns()); err != nil {
		return err
	}
	written := b.b
	b.b = b.db.db.NewBatch()
	return written.Close()
}

// sorted returns the last change of each key and the range deletions, by key. It leaves out the changes that a later
// range deletion covers, because a range deletion in a file hides only the keys of older files.
func (b *Batch) sorted() ([]operation, error) {
	ops := make([]operation, 0, b.b.Count())
	for r, order := b.b.Reader(), int32(0); len(r) > 0; order++ {
		kind, key, value, _, err := r.Next()
		if err != nil {
			return nil, fmt.Errorf("read a batch: %w", err)
		}
		if kind == pebble.InternalKeyKindRangeDelete {
			ops = slices.DeleteFunc(ops, func(o operation) bool {
				return !o.isRange() && bytes.Compare(o.key, key) >= 0 && bytes.Compare(o.key, value) < 0
			})
		}
		ops = append(ops, operation{key, value, order, kind})
	}
	compares := 0
	slices.SortFunc(ops, func(x, y operation) int {
		compares++
		if compares%comparesPerRow == 0 {
			b.spend(0)
		}
		// The range deletions at a key precede its changes, which they do not cover.
		return cmp.Or(bytes.Compare(x.key, y.key), cmp.Compare(y.rank(), x.rank()))
	})
	return slices.CompactFunc(ops, func(x, y operation) bool {
		return !x.isRange() && !y.isRange() && bytes.Equal(x.key, y.key)
	}), b.err
}

func (o *operation) isRange() bool { return o.kind == pebble.InternalKeyKindRangeDelete }

// rank is highest for a range deletion, and otherwise for the latest change.
func (o *operation) rank() int64 {
	if o.isRange() {
		return 1 << 32
	}
	return int64(o.order)
}

// writeFile writes the first of the sorted changes into a new file.
func (b *Batch) writeFile(m *merger) error {
	name := fmt.Sprintf("%06d.sst", b.db.spilled.Add(1))
	f, err := b.db.CreateFile(b.db.fs.PathJoin(b.db.dir, spillFolder, name))
	if err != nil {
		return err
	}
	b.files = append(b.files, f.Path())
	var deletedTo []byte // the end of the range deletions so far; files must not overlap
	for size := 0; err == nil; m.pop() {
		o := m.peek()
		if o == nil {
			break
		}
		covered := bytes.Compare(o.key, deletedTo) < 0
		if size >= spillFileBytes && !covered {
			break
		}
		switch {
		case o.kind == pebble.InternalKeyKindSet:
			err = f.w.Set(o.key, o.value)
		case !o.isRange():
			err = f.w.Delete(o.key)
		case !covered && bytes.Compare(o.key, o.value) < 0:
			err = f.w.DeleteRange(o.key, o.value)
			deletedTo = o.value
		case covered && bytes.Compare(deletedTo, o.value) < 0:
			err = f.w.DeleteRange(deletedTo, o.value)
			deletedTo = o.value
		}
		size += len(o.key) + len(o.value)
		if !b.spend(len(o.key) + len(o.value)) {
			err = b.err
		}
	}
	return errors.Join(err, f.Close())
}

// ingest commits a spilled batch.
//
//nolint:contextcheck,nolintlint // a commit is never given up
func (b *Batch) ingest() error {
	if err := b.writeFiles(); err != nil {
		return err
	}
	p := b.db.pacer
	p.forcedAt.Store(new(time.Now()))
	p.urgent.Add(1)
	defer p.urgent.Add(-1)
	if err := b.db.db.Ingest(context.Background(), b.files); err != nil { //nolint:forbidigo // as in DB.Ingest
		return fmt.Errorf("ingest %d files: %w", len(b.files), err)
	}
	b.files = nil
	b.db.load.wrote(sampleBytes) // the memtable was rotated, and level 0 grows
	return nil
}

// removeFiles deletes the files of a spilled batch that is dropped.
func (b *Batch) removeFiles() (err error) {
	for _, path := range b.files {
		err = errors.Join(err, b.db.fs.Remove(path))
	}
	b.files = nil
	return err
}

// Run makes pairs in the order of their keys.
type Run interface {
	// Next returns the next pair, which is valid until the next call, or a nil key after the last one or an error.
	Next() (key, value []byte)
	// Close returns the error that ended the run, if any.
	Close() error
}

// SetRun sets the pairs of a run without holding them in memory: Spill or Commit merges them into the batch's files.
// Reads of the batch do not see them, so it should end soon. No other change of the batch may concern their keys. The
// batch closes the run, which may therefore read one of its views.
func (b *Batch) SetRun(r Run) { b.runs = append(b.runs, r) }

// HasRuns reports whether the batch has pairs that its reads do not see.
func (b *Batch) HasRuns() bool { return len(b.runs) > 0 }

func (b *Batch) closeRuns() (err error) {
	for _, r := range b.runs {
		err = errors.Join(err, r.Close())
	}
	b.runs = nil
	return err
}

// merger yields a batch's sorted changes together with the pairs of its runs.
type merger struct {
	b     *Batch
	ops   []operation
	heads []operation // the next pair of each run; its key is nil after the last
	taken int         // the run whose head peek has returned, or -1
}

func (b *Batch) newMerger(ops []operation) *merger {
	m := &merger{b: b, ops: ops, heads: make([]operation, len(b.runs))}
	for i := range b.runs {
		m.advance(i)
	}
	return m
}

func (m *merger) advance(run int) {
	key, value := m.b.runs[run].Next()
	m.heads[run] = operation{key: key, value: value, kind: pebble.InternalKeyKindSet}
	if key != nil {
		m.b.noteRow(key, change{sets: 1, bytes: int64(len(value))})
	}
}

// peek returns the change with the lowest key, or nil.
func (m *merger) peek() (first *operation) {
	m.taken = -1
	if len(m.ops) > 0 {
		first = &m.ops[0]
	}
	for i := range m.heads {
		if head := &m.heads[i]; head.key != nil && (first == nil || bytes.Compare(head.key, first.key) < 0) {
			first = head
			m.taken = i
		}
	}
	return first
}

// pop drops the change that peek has returned.
func (m *merger) pop() {
	if m.taken < 0 {
		m.ops = m.ops[1:]
	} else {
		m.advance(m.taken)
	}
}
