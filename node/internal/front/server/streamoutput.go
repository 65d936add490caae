package server

import (
	"runtime"
	"sync"
	"time"

	"tidal/node/internal/sys/answer"
)

const (
	streamWrite = 30 * time.Second // for each chunk
	streamQueue = 1 << 20          // queued bytes above which a stream takes no further calls

	// Small replies have no reservations, but a stream can queue a thousand. Each streamUnsent bytes of them count towards
	// the client's backlog. The stream is closed if the backlog exceeds the client's share.
	streamUnsent = 64 << 10
)

// output holds the frames that a stream has yet to send.
type output struct {
	sync.Mutex

	client  *answer.Client
	changed sync.Cond // signalled when queued shrinks, the stream closes, or the writer finishes
	queued  frames
	spare   []byte
	writing bool
	closed  bool
}

// frames is the output of one write.
type frames struct {
	bytes        []byte
	reservations []*answer.Reservation // of the large replies, and of the backlog
	small        int64                 // bytes of the small replies
}

// push queues a frame with its reservation, which may be nil. If no other goroutine is writing, it writes until the queue is
// empty. Its callers serve only this client, so a dedicated writer would just add a context switch.
func (st *stream) push(frame []byte, reservation *answer.Reservation) error {
	o := &st.out
	o.Lock()
	defer o.Unlock()
	if reservation == nil && !st.reserveBacklogLocked(len(frame)) {
		st.closeLocked()
	}
	if o.closed {
		reservation.Release()
		return errStreamEnded
	}
	st.queueLocked(frame, reservation)
	if o.writing {
		return nil // the current writer sends the frame
	}
	o.writing = true
	o.Unlock()
	runtime.Gosched() // let runnable workers add replies to the same write
	o.Lock()
	for len(o.queued.bytes) > 0 {
		next := o.queued
		o.queued = frames{bytes: o.spare}
		o.spare = nil
		o.changed.Broadcast()
		o.Unlock()
		err := st.write(next.bytes)
		st.release(next)
		o.Lock()
		if cap(next.bytes) <= bodyChunk {
			o.spare = next.bytes[:0]
		}
		if err != nil {
			st.closeLocked() // also stops the reader
		}
	}
	o.writing = false
	o.changed.Broadcast()
	return nil
}

// reserveBacklogLocked reports whether the stream may queue a small reply of a size.
func (st *stream) reserveBacklogLocked(bytes int) bool {
	q := &st.out.queued
	if st.out.closed || q.small%streamUnsent+int64(bytes) < streamUnsent {
		return true
	}
	backlog := st.s.o.Rows.Answers().Backlog(st.principal, streamUnsent)
	q.reservations = append(q.reservations, backlog)
	return backlog != nil
}

func (st *stream) queueLocked(frame []byte, reservation *answer.Reservation) {
	q := &st.out.queued
	q.bytes = append(q.bytes, frame...)
	if reservation != nil {
		reservation.SendTo(st.out.client)
		q.reservations = append(q.reservations, reservation)
		return
	}
	q.small += int64(len(frame))
	st.s.unsent.Add(int64(len(frame)))
}

// release gives back the memory of frames that were sent or dropped.
func (st *stream) release(f frames) {
	st.s.unsent.Add(-f.small)
	for _, reservation := range f.reservations {
		reservation.Release()
	}
}

// write writes b in chunks with a deadline each.
func (st *stream) write(b []byte) error {
	if len(b) > bodyChunk {
		download := st.s.transfers.begin(st.conn, Download)
		defer download.End()
	}
	for len(b) > 0 {
		n := min(len(b), bodyChunk)
		if err := st.conn.SetWriteDeadline(time.Now().Add(streamWrite)); err != nil {
			return err
		}
		if _, err := st.conn.Write(b[:n]); err != nil {
			return err
		}
		st.out.client.Sent(n)
		b = b[n:]
	}
	return nil
}

// awaitOutput waits while the client is far behind in reading.
func (st *stream) awaitOutput() {
	o := &st.out
	o.Lock()
	defer o.Unlock()
	for len(o.queued.bytes) > streamQueue {
		o.changed.Wait()
	}
}

// flush waits for the current writer. That may be goAway, with replies in its buffer.
func (st *stream) flush() {
	o := &st.out
	o.Lock()
	defer o.Unlock()
	for o.writing && !o.closed {
		o.changed.Wait()
	}
}

// close ends the stream; it may be called more than once.
func (st *stream) close() {
	st.out.Lock()
	defer st.out.Unlock()
	st.closeLocked()
}

func (st *stream) closeLocked() {
	o := &st.out
	o.closed = true
	st.release(o.queued)
	o.queued = frames{}
	o.changed.Broadcast()
	_ = rawConn(st.conn).Close() // it may be closed already
}
