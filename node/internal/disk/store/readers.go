package store

import (
	"errors"
	"sync/atomic"
	"time"
)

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
