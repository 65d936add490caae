package server

import (
	"bufio"
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"runtime"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"tidal/node/api"
	"tidal/node/internal/wire"
)

const (
	streamCalls    = 1024            // in flight on a stream
	streamIdle     = 2 * time.Minute // idle time after which a stream closes
	streamWrite    = 30 * time.Second
	streamQueue    = 1 << 20              // queued output bytes above which senders block
	streamSpare    = bodyChunk            // largest write buffer that is kept for reuse
	streamFrame    = api.MaxBatch + 8<<10 // largest frame from a client
	maxIdleWorkers = 16                   // idle goroutines kept per stream
)

// stream is an upgraded client connection that multiplexes calls and replies in frames. It stays
// in Server.conns.
type stream struct {
	s         *Server
	conn      net.Conn
	br        *bufio.Reader
	principal api.Principal
	expires   time.Time               // of the client's certificate; zero: never
	cancel    context.CancelCauseFunc // cancels the calls in progress

	work        chan wire.Call // passes a call to an idle worker
	idleWorkers atomic.Int64   // number of idle workers
	wg          sync.WaitGroup

	inFlight   atomic.Int64
	lastActive atomic.Int64 // last call or reply, in nanoseconds after Server.started
	sentGoAway atomic.Bool  // the client was asked to reconnect
	ending     atomic.Bool  // accept no further calls

	out struct {
		sync.Mutex
		changed sync.Cond // signalled when buf shrinks, the stream closes, or the writer finishes
		buf     []byte    // queued output
		spare   []byte
		writing bool
		closed  bool
	}
}

// stream turns the connection into a stream of frames, and serves it until it ends.
func (x *exchange) stream() error {
	if _, err := x.query(); err != nil {
		return err
	}
	if !strings.EqualFold(x.r.Header.Get("Upgrade"), wire.ClientProtocol) {
		return &api.Error{
			Code:    api.CodeBadRequest,
			Message: "this path requires an upgrade to the protocol " + wire.ClientProtocol,
			Hint:    "rows are at /v1/tables/{table}/rows/{key} too, over plain HTTP",
		}
	}
	if x.s.draining.Load() {
		return &api.Error{Code: api.CodeNotReady, Message: "node " + x.s.o.Node + " is stopping: use another node", RetryAfter: time.Second}
	}
	conn, rw, err := http.NewResponseController(x.w).Hijack()
	if err != nil {
		return fmt.Errorf("take the connection over: %w", err)
	}
	x.status, x.wrote = http.StatusSwitchingProtocols, true
	ahead, err := rw.Peek(rw.Reader.Buffered()) // bytes that net/http has read ahead
	if err != nil {
		return errors.Join(err, conn.Close())
	}
	st := &stream{
		s: x.s, conn: conn, principal: x.principal, work: make(chan wire.Call),
		br: bufio.NewReaderSize(io.MultiReader(bytes.NewReader(bytes.Clone(ahead)), conn), bodyChunk),
	}
	st.out.changed.L = &st.out.Mutex
	st.out.buf = st.charge(upgradeResponse(x.s.o.Node)) // must precede all frames
	st.expires = expiry(x.r.TLS)
	ctx, cancel := context.WithCancelCause(x.r.Context())
	st.cancel = cancel
	if !x.s.conns.addStream(conn, st, x.r.TLS) {
		cancel(errStreamEnded)
		st.close()
		return nil
	}
	st.run(ctx)
	return nil
}

// run serves the stream until it ends and all of its calls have returned.
func (st *stream) run(ctx context.Context) {
	stop := context.AfterFunc(ctx, st.close)
	defer stop()
	err := st.push(nil)       // sends the upgrade response
	if st.s.draining.Load() { // draining may have begun before the stream was tracked
		st.goAway()
	}
	if err == nil {
		err = st.read(ctx)
	}
	if !st.ending.Load() {
		st.cancel(errClientLeft) // no client is left to read the replies
	}
	close(st.work)
	st.wg.Wait()
	st.flush()
	st.cancel(errClientLeft)
	st.close()
	st.s.conns.removeStream(st.conn)
	st.s.o.Log.DebugContext(ctx, "a client's stream ended", "client", st.principal.Name, "error", err.Error())
}

// upgradeResponse returns the HTTP 101 response.
func upgradeResponse(node string) []byte {
	return fmt.Appendf(nil, "HTTP/1.1 101 Switching Protocols\r\nConnection: Upgrade\r\nUpgrade: %s\r\n%s: %s\r\n\r\n",
		wire.ClientProtocol, api.HeaderNode, node)
}

// close ends the stream; it may be called more than once.
func (st *stream) close() {
	st.out.Lock()
	defer st.out.Unlock()
	st.closeLocked()
}

func (st *stream) closeLocked() {
	st.out.closed = true
	st.s.bodies.Release(int64(len(st.out.buf))) // the queued output is dropped
	st.out.buf = nil
	st.out.changed.Broadcast()
	_ = rawConn(st.conn).Close() // it may be closed already
}

// end closes the stream after the replies to its pending calls.
func (st *stream) end() {
	st.ending.Store(true)
	_ = st.conn.SetReadDeadline(time.Now()) // fails only on a closed connection
}

// rawConn returns the connection under TLS. Closing it skips the TLS alert, which would block on a
// client that does not read.
func rawConn(nc net.Conn) net.Conn {
	if t, ok := nc.(interface{ NetConn() net.Conn }); ok { // a tls.Conn, or a bufferedTLSConn
		return t.NetConn()
	}
	return nc
}

// setReadTimeout sets the read deadline. It fails if the stream is ending.
func (st *stream) setReadTimeout(d time.Duration) error {
	if err := st.conn.SetReadDeadline(time.Now().Add(d)); err != nil {
		return err
	}
	if st.ending.Load() { // the call above may have overwritten the deadline of end
		return errStreamEnded
	}
	return nil
}

// touch records activity on the stream.
func (st *stream) touch() { st.lastActive.Store(int64(time.Since(st.s.started))) }

// goAway asks the client, once, to reconnect to any node. The client stops sending calls, and
// closes the stream after the last reply. goAway may block on a slow client.
func (st *stream) goAway() {
	if st.sentGoAway.Swap(true) {
		return
	}
	_ = st.push(wire.AppendFrame(nil, wire.FrameRenew, nil)) // fails only on a closed stream
}

// read processes frames until an error, which it returns.
func (st *stream) read(ctx context.Context) error {
	for {
		// streamIdle applies between frames; frameReader sets the deadlines within a frame.
		if st.br.Buffered() < wire.FrameHeader {
			if err := st.setReadTimeout(streamIdle); err != nil {
				return err
			}
		}
		if _, err := st.br.Peek(wire.FrameHeader); err != nil {
			return err
		}
		p := frameReader{st: st}
		kind, payload, err := wire.ReadFrame(&p, streamFrame)
		st.s.bodies.Release(p.held)
		if err != nil {
			return err
		}
		switch kind {
		case wire.FrameCall:
			c, err := wire.DecodeCall(payload)
			if err != nil {
				return err
			}
			st.dispatch(ctx, c)
		case wire.FramePing:
			if err := st.push(wire.AppendFrame(nil, wire.FramePong, nil)); err != nil {
				return err
			}
		default:
			return fmt.Errorf("%w: a frame of kind %d is not allowed on a client's stream", wire.ErrMalformed, kind)
		}
	}
}

// frameReader reads one frame with a deadline for each chunk. It charges a partly received frame
// to the body budget.
type frameReader struct {
	st          *stream
	mark        int // bytes since the last deadline
	deadlineSet bool
	held        int64
}

// Read implements io.Reader.
func (p *frameReader) Read(b []byte) (int, error) {
	if p.st.br.Buffered() == 0 && (!p.deadlineSet || p.mark >= bodyChunk) {
		if p.mark > 0 {
			if err := p.st.s.bodies.Reserve(int64(p.mark)); err != nil {
				return 0, err // no reply is possible before the call id is decoded
			}
			p.held += int64(p.mark)
		}
		p.deadlineSet, p.mark = true, 0
		if err := p.st.setReadTimeout(bodyTimeout); err != nil {
			return 0, err
		}
	}
	n, err := p.st.br.Read(b)
	p.mark += n
	return n, err
}

// dispatch passes a call to an idle worker, or starts a new one.
func (st *stream) dispatch(ctx context.Context, c wire.Call) {
	st.touch()
	if st.inFlight.Add(1) > streamCalls {
		st.s.begin()
		defer st.s.end()
		st.s.observeRow(Event{Route: rowPath, Status: http.StatusTooManyRequests, Code: api.CodeTooMany})
		_ = st.reply(c.ID, nil, &api.Error{
			Code:       api.CodeTooMany,
			Message:    fmt.Sprintf("a stream has at most %d requests under way", streamCalls),
			RetryAfter: time.Second,
		})
		st.done()
		return
	}
	select {
	case st.work <- c:
	default:
		st.wg.Go(func() { st.worker(ctx, c) })
	}
}

func (st *stream) done() {
	st.touch()
	st.inFlight.Add(-1)
}

// worker answers one call, and then further calls until enough other workers are idle. Reusing a
// goroutine saves growing a new stack.
func (st *stream) worker(ctx context.Context, c wire.Call) {
	for ok := true; ok; {
		st.answer(ctx, &c)
		if st.idleWorkers.Add(1) > maxIdleWorkers {
			ok = false
		} else {
			c, ok = <-st.work
		}
		st.idleWorkers.Add(-1)
	}
}

// push queues a frame, and blocks while the queue is full. If no other goroutine is writing, it
// writes until the queue is empty. Its callers serve only this client, so a dedicated writer would
// just add a context switch.
func (st *stream) push(frame []byte) error {
	o := &st.out
	o.Lock()
	defer o.Unlock()
	for len(o.buf) > streamQueue && !o.closed {
		o.changed.Wait()
	}
	if o.closed {
		return errStreamEnded
	}
	o.buf = append(o.buf, st.charge(frame)...)
	if o.writing {
		return nil // the current writer sends the frame
	}
	o.writing = true
	o.Unlock()
	runtime.Gosched() // let runnable workers add replies to the same write
	o.Lock()
	for len(o.buf) > 0 && !o.closed {
		b := o.buf
		o.buf = o.spare
		o.Unlock()
		err := st.write(b)
		st.s.bodies.Release(int64(len(b)))
		o.Lock()
		if o.spare = b[:0]; cap(b) > streamSpare {
			o.spare = nil
		}
		if err != nil {
			st.closeLocked() // also stops the reader
		}
		o.changed.Broadcast()
	}
	o.writing = false
	o.changed.Broadcast()
	return nil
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

// charge adds queued output to the body budget. It never fails: an exceeded budget refuses new
// requests instead.
func (st *stream) charge(b []byte) []byte {
	st.s.bodies.Charge(int64(len(b)))
	return b
}

var errStreamEnded = errors.New("the stream has ended")

// write writes b in chunks with a deadline each.
func (st *stream) write(b []byte) error {
	for len(b) > 0 {
		n := min(len(b), bodyChunk)
		if err := st.conn.SetWriteDeadline(time.Now().Add(streamWrite)); err != nil {
			return err
		}
		if _, err := st.conn.Write(b[:n]); err != nil {
			return err
		}
		b = b[n:]
	}
	return nil
}
