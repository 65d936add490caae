package store

import (
	"errors"
	"fmt"
	"runtime"
	"slices"
	"time"

	"github.com/cockroachdb/pebble/v2"
)

// retainedBatch is the largest buffer that a batch leaves to the next one. It holds a full batch of rows.
const retainedBatch = 8 << 20

// Batch is an atomic set of changes. It is not safe for concurrent use, and must end with Commit or Close.
type Batch struct {
	db   *DB
	b    *pebble.Batch
	pass uint64 // see SetPass; 0: it has no number
	err  error

	meter         Meter
	metered       int      // rows
	growingFrom   int      // bytes of b while another goroutine enlarges it, otherwise 0
	files         []string // see Spill
	runs          []Run
	changes       []change
	sideloaded    []*sideFile
	firstSideload time.Time
}

// NewBatch returns an empty batch.
func (d *DB) NewBatch() *Batch {
	return &Batch{db: d, b: d.db.NewBatch(pebble.WithMaxRetainedSizeBytes(retainedBatch))}
}

// Set gives key a value. Both are copied.
func (b *Batch) Set(key, value []byte) { b.SetJoined(key, nil, value) }

// SetJoined is Set for a value in two parts. It spares the caller a copy that only joins them.
func (b *Batch) SetJoined(key, head, tail []byte) {
	size := len(head) + len(tail)
	if size >= bulkValue {
		b.db.bulk.mark(key)
	}
	b.noteRow(key, change{sets: 1, bytes: int64(size)})
	if !b.makeRoom(len(key) + size) {
		return
	}

	record := b.b.SetDeferred(len(key), size)
	copy(record.Key, key)
	copy(record.Value, head)
	copy(record.Value[len(head):], tail)
	b.err = record.Finish()
}

// Delete removes key. It is copied.
func (b *Batch) Delete(key []byte) {
	b.noteRow(key, change{deletes: 1})
	if b.makeRoom(len(key)) {
		b.err = b.b.Delete(key, nil)
	}
}

// DeleteRange removes the keys in [lo, hi). Both are copied.
func (b *Batch) DeleteRange(lo, hi []byte) {
	b.noteRange(lo, hi)
	if b.spend(0) {
		b.err = b.b.DeleteRange(lo, hi, nil)
	}
}

// Empty reports whether the batch has no changes.
func (b *Batch) Empty() bool { return b.b.Empty() && !b.Spilled() && !b.HasRuns() }

// Commit applies and releases the batch. With sync, it returns once this and all earlier batches are durable. Without,
// a crash may lose this and all later batches. It also returns any deferred error of Set, Delete or DeleteRange.
func (b *Batch) Commit(sync bool) error {
	if b.err == nil && b.HasRuns() {
		b.err = b.writeFiles()
	}
	if b.err != nil {
		return errors.Join(fmt.Errorf("fill a batch: %w", b.err), b.closeRuns(), b.removeFiles(), b.b.Close())
	}
	if b.Spilled() {
		err := b.ingest()
		b.db.changes.add(b.changes)
		return errors.Join(err, b.Close())
	}
	how := pebble.NoSync
	note := (*extent)(nil)
	if sync {
		how = pebble.Sync
		note = b.db.recordManifest(b)
		b.db.unsynced.Store(false) // clear first: this sync may not cover concurrent commits
	}
	size := b.b.Len() // pebble takes the data of a large batch away
	b.db.bulk.count(b.changes)
	b.db.unflushed.add(size, b.changes)
	err := b.b.Commit(how)
	b.db.load.wrote(size) // an earlier sample would miss this batch
	if err == nil && sync && b.pass != 0 {
		err = b.db.mark.set(b.pass)
	}
	if err != nil {
		return errors.Join(fmt.Errorf("commit a batch: %w", err), b.b.Close())
	}
	b.db.changes.add(b.changes)
	if note != nil {
		b.db.recorded.Store(note)
	}
	if !sync {
		b.db.unsynced.Store(true)
	}
	if err := b.Close(); err != nil {
		return fmt.Errorf("end a batch: %w", err)
	}
	return nil
}

// Cut commits the changes so far without a sync, and leaves the batch empty and usable.
func (b *Batch) Cut() error {
	if err := b.Commit(false); err != nil {
		b.b = b.db.db.NewBatch() // for Close
		return err
	}
	b.b = b.db.db.NewBatch()
	return nil
}

// Close drops the batch unapplied.
func (b *Batch) Close() error {
	b.db.side.adopt(b.sideloaded)
	b.sideloaded = nil
	b.changes = nil
	_ = b.closeRuns() // their pairs are dropped, so their errors do not matter
	return errors.Join(b.removeFiles(), b.b.Close())
}

const (
	// Pebble doubles a batch's buffer in one step, which takes half a second for 128 MiB on a busy machine, and holds the
	// garbage collector up. From slowGrowth the batch does it instead.
	slowGrowth = 8 << 20
	// recordBytes bounds what a change takes besides its key and value.
	recordBytes = 32
	copyBytes   = 1 << 20
	growthPoll  = time.Millisecond
)

// makeRoom reports a change of a size to the meter, and whether the batch is still usable.
func (b *Batch) makeRoom(bytes int) bool {
	if !b.spend(bytes) || b.meter == nil || b.b.Len() < slowGrowth {
		return b.err == nil
	}
	data := b.b.Repr()
	needed := len(data) + bytes + recordBytes
	if needed > cap(data) {
		b.grow(data, 2*needed)
	}
	return b.err == nil
}

// grow moves the batch's data to a buffer of a size. Another goroutine does that, so that the meter can suspend this one.
func (b *Batch) grow(data []byte, size int) {
	b.growingFrom = len(data)
	defer func() { b.growingFrom = 0 }()
	grown := make(chan error)
	go func() {
		larger := make([]byte, 0, size)
		for part := range slices.Chunk(data, copyBytes) {
			larger = append(larger, part...)
			runtime.Gosched() // a copy cannot be preempted, and the garbage collector would stop all others until its end
		}
		grown <- b.b.SetRepr(larger)
	}()
	poll := time.NewTicker(growthPoll)
	defer poll.Stop()
	for {
		if b.err = b.meter(0); b.err != nil {
			b.err = errors.Join(b.err, <-grown)
			return
		}
		select {
		case b.err = <-grown:
			return
		case <-poll.C:
		}
	}
}
