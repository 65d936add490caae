package store

import (
	"errors"
	"syscall"
	"time"
	"unsafe"

	"github.com/cockroachdb/pebble/v2/vfs"
)

const (
	// smallestDirectWrite is the usual size of a write. Larger ones save little CPU, and the reads
	// and syncs of requests wait longer behind them.
	smallestDirectWrite = 256 << 10
	// largestPendingBytes is the amount that is written at once, however slow the disk has been.
	largestPendingBytes = 4 << 20
)

// directWriter writes an sstable past the page cache, where a large snapshot would displace the rows
// that clients read. It is pebble's objstorage.Writable, and is used by one goroutine at a time.
//
// It uses direct I/O, because filling pages, writing them back and evicting them takes three times
// the CPU. Where the file system refuses direct I/O, it does the latter. Direct I/O writes only
// whole blocks, so the end of a file always passes through the page cache.
//
// Each direct write waits for the disk, so a disk with a high latency gets fewer and larger writes.
// For example, if a write and its sync took 10 ms, the next write holds the data of the following
// 10 ms.
type directWriter struct {
	file vfs.File

	pending   []byte    // not written yet; it comes from alignedBuffer
	nextWrite time.Time // until then, only largestPendingBytes cause a write
	isDirect  bool      // direct I/O is switched on
	// writeErr is the first error. Pebble goes on writing blocks after it, and then calls Abort.
	writeErr error
}

func newDirectWriter(file vfs.File) *directWriter {
	return &directWriter{file: file, isDirect: setDirectIO(file, true)}
}

// Write implements objstorage.Writable.
func (w *directWriter) Write(p []byte) error {
	if w.writeErr != nil {
		return w.writeErr
	}
	// The buffer grows with the file, because most tables are small. If append grew it, it would
	// lose its alignment.
	if needed := len(w.pending) + len(p); needed > cap(w.pending) {
		w.pending = append(alignedBuffer(2*needed), w.pending...)
	}
	w.pending = append(w.pending, p...)
	if len(w.pending) < smallestDirectWrite {
		return nil
	}
	begun := time.Now()
	if begun.Before(w.nextWrite) && len(w.pending) < largestPendingBytes {
		return nil
	}
	w.writeErr = w.writeWholeBlocks()
	w.nextWrite = begun.Add(2 * time.Since(begun))
	return w.writeErr
}

// writeWholeBlocks writes and syncs the pending bytes, except for an incomplete block at their end.
func (w *directWriter) writeWholeBlocks() error {
	size := len(w.pending) - len(w.pending)%directAlignment
	written, err := w.file.Write(w.pending[:size])
	if w.isDirect && errors.Is(err, syscall.EINVAL) {
		// The disk needs a larger alignment, or a short write has ended inside a block.
		w.endDirectIO()
		_, err = w.file.Write(w.pending[written:size])
	}
	if err != nil {
		return err
	}
	w.pending = append(w.pending[:0], w.pending[size:]...)
	// Even a direct write only reaches the disk's own cache. If it stayed there, the next sync of the
	// WAL would have to flush it while a client waits.
	err = w.file.SyncData()
	if !w.isDirect {
		evict(w.file)
	}
	return err
}

func (w *directWriter) endDirectIO() {
	setDirectIO(w.file, false) // if this fails, so does the next write of an incomplete block
	w.isDirect = false
}

// Finish implements objstorage.Writable. It writes the rest, and syncs and closes the file.
func (w *directWriter) Finish() error {
	w.endDirectIO()
	_, err := w.file.Write(w.pending)
	if err == nil {
		err = w.file.Sync()
	}
	return errors.Join(err, w.file.Close())
}

// Abort implements objstorage.Writable.
func (w *directWriter) Abort() {
	_ = w.file.Close() // the file is incomplete, and its owner deletes it
}

// directAlignment is the unit of direct I/O, in bytes. The address of a buffer, its length and the
// offset in the file must all be multiples of the disk's block size, which is usually 512 or 4096.
const directAlignment = 4 << 10

// alignedBuffer returns an empty buffer whose address suits direct I/O.
func alignedBuffer(capacity int) []byte {
	buffer := make([]byte, capacity+directAlignment)
	address := uintptr(unsafe.Pointer(unsafe.SliceData(buffer))) //nolint:gosec // the address is only used as a number
	start := directAlignment - int(address%directAlignment)
	return buffer[start : start : start+capacity]
}
