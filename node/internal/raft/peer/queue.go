package peer

import (
	"context"
	"errors"
	"slices"
	"sync"

	"tidal/node/internal/format/wire"
)

// Limits of direct writes. A sender may write the queue itself, but must not block on the socket:
// its context may end, and a write cannot be abandoned halfway.
const (
	maxDirect    = 16 << 10 // largest frame for a direct write, in bytes
	directRounds = 4        // writes per sender, which include frames that others queued meanwhile
	// maxUnheard bounds the bytes written directly since data last arrived from the peer. The socket
	// buffers absorb this much even if the peer does not read.
	maxUnheard = 64 << 10
)

// uncopiedFrom is the size of a payload from which a write of its own is cheaper than a copy, in bytes.
const uncopiedFrom = 64 << 10

// controlQueue is the room beyond maxQueue for small control frames, in bytes.
const controlQueue = 1 << 20

var (
	errFull   = errors.New("the send queue is full")
	errClosed = errors.New("the connection is closed")
)

// item is one frame to write.
type item struct {
	kind    wire.FrameKind
	payload []byte
	call    *call // set for a call frame, which is skipped if the call was dropped
	control bool  // not a row request: if small, it overtakes those, so that they cannot delay a lease
}

// queue holds the outgoing frames of a connection, bounded in bytes.
type queue struct {
	wake chan struct{} // capacity 1: wakes the session's writer
	mu   struct {
		sync.Mutex
		items   []item
		head    int // index of the first unwritten item
		size    int // bytes of the unwritten items
		room    chan struct{}
		writing bool // a goroutine holds the writer role
		closed  bool
	}
}

// push adds a frame, or returns errFull or errClosed.
func (q *queue) push(it item) error {
	q.mu.Lock()
	defer q.mu.Unlock()
	_, err := q.pushLocked(it)
	if err == nil {
		signal(q.wake)
	}
	return err
}

// pushLocked adds a frame. If the queue is full it returns errFull and a channel
// that is closed when there is room again. An empty queue takes any frame.
func (q *queue) pushLocked(it item) (<-chan struct{}, error) {
	n := wire.FrameHeader + len(it.payload)
	at := len(q.mu.items)
	limit := maxQueue
	if it.control && n <= maxDirect {
		at = q.mu.head
		limit = maxQueue + controlQueue
		for at < len(q.mu.items) && q.mu.items[at].control {
			at++
		}
	}
	switch {
	case q.mu.closed:
		return nil, errClosed
	case q.mu.size > 0 && q.mu.size+min(n, limit/2) > limit: // the largest frames would otherwise need an empty queue
		if q.mu.room == nil {
			q.mu.room = make(chan struct{})
		}
		return q.mu.room, errFull
	}
	q.mu.items = slices.Insert(q.mu.items, at, it)
	q.mu.size += n
	return nil, nil
}

// pushWait adds a frame, and waits for space if necessary. The error is errClosed or ctx's error.
// If isWriter is true, the caller must write the queue and then call releaseWriter.
func (q *queue) pushWait(ctx context.Context, it item) (isWriter bool, err error) {
	for {
		q.mu.Lock()
		room, err := q.pushLocked(it)
		switch {
		case err != nil || q.mu.writing:
		case len(it.payload) > maxDirect:
			signal(q.wake) // a large write may block
		default:
			q.mu.writing = true
			isWriter = true
		}
		q.mu.Unlock()
		if !errors.Is(err, errFull) {
			return isWriter, err
		}
		select {
		case <-room:
		case <-ctx.Done():
			return false, ctx.Err()
		}
	}
}

// size returns the bytes of the unwritten frames.
func (q *queue) size() int {
	q.mu.Lock()
	defer q.mu.Unlock()
	return q.mu.size
}

// acquireWriter takes the writer role if it is free and frames are queued.
func (q *queue) acquireWriter() bool {
	q.mu.Lock()
	defer q.mu.Unlock()
	if q.mu.writing || q.mu.head == len(q.mu.items) {
		return false
	}
	q.mu.writing = true
	return true
}

// releaseWriter gives up the writer role, and wakes the session's writer if frames remain. If more
// is set and frames remain, the caller keeps the role instead, and the result is true.
func (q *queue) releaseWriter(more bool) (kept bool) {
	q.mu.Lock()
	defer q.mu.Unlock()
	left := q.mu.head < len(q.mu.items)
	if left && more {
		return true
	}
	q.mu.writing = false
	if left {
		signal(q.wake)
	}
	return false
}

// take appends queued frames to buf until the queue is empty, the next payload exceeds longest, or
// buf reaches limit bytes. Remaining frames wake the writer again, so it can send heartbeats in
// between. A large payload is not copied: it is returned as tail, to be written after frames.
func (q *queue) take(buf []byte, limit, longest int) (frames, tail []byte) {
	q.mu.Lock()
	defer q.mu.Unlock()
	m := &q.mu
	for tail == nil && m.head < len(m.items) && len(buf) < limit && len(m.items[m.head].payload) <= longest {
		it := m.items[m.head]
		m.items[m.head] = item{}
		m.head++
		m.size -= wire.FrameHeader + len(it.payload)
		switch {
		case it.call != nil && !it.call.markSent():
		case len(it.payload) >= uncopiedFrom:
			buf = wire.AppendFrameHeader(buf, it.kind, len(it.payload))
			tail = it.payload
		default:
			buf = wire.AppendFrame(buf, it.kind, it.payload)
		}
	}
	if 2*m.head >= len(m.items) {
		n := copy(m.items, m.items[m.head:])
		clear(m.items[n:])
		m.items = m.items[:n]
		m.head = 0
	}
	if len(m.items) > 0 {
		signal(q.wake)
	}
	q.freeLocked()
	return buf, tail
}

// close drops the queued frames and refuses new ones.
func (q *queue) close() {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.mu.closed = true
	q.mu.items = nil
	q.mu.head = 0
	q.mu.size = 0
	q.freeLocked()
}

func (q *queue) freeLocked() {
	if q.mu.room != nil {
		close(q.mu.room)
		q.mu.room = nil
	}
}
