package server

import (
	"bufio"
	"bytes"
	"context"
	"crypto/tls"
	"errors"
	"io"
	"net"
	"net/http"
	"os"
	"sync/atomic"
	"time"

	"tidal/node/internal/rows/kv"
)

const (
	laneBytes  = 4 << 10          // largest request on a lane, including its body
	laneBuffer = 8 << 10          // bytes of a response that are buffered
	laneSlack  = 10 * time.Second // added to deadlines, so that they are rarely reset
	laneWrite  = 5 * time.Minute  // time limit of a response
	// laneWatchDelay is the time after which a request starts watching for a disconnect. Most requests
	// finish earlier.
	laneWatchDelay = 100 * time.Millisecond
	// requestStart is the number of bytes that end the idle state, as in net/http. A stray line end
	// after a request therefore causes no response.
	requestStart = 4
)

var errClientLeft = errors.New("the client closed its connection")

// lane is the HTTP/1.1 fast path for single-row requests on one connection. These requests are
// small and uniform, so net/http's overhead is a large part of their cost. A lane starts after the
// first row request and calls the same handlers as net/http. At the first unusual request, it
// hands the connection back to net/http for good.
type lane struct {
	plainRequests

	s      *Server
	nc     net.Conn
	br     *bufio.Reader
	entry  *conn // entry in Server.conns
	cancel context.CancelCauseFunc
	ending atomic.Bool // accept no further requests

	req  laneRequest
	resp laneResponse

	readBy, writeBy time.Time     // lower bounds of the current deadlines
	watchTimer      *time.Timer   // starts watch
	watchDone       chan struct{} // capacity 1: watch has returned
}

// step is the next action on a lane.
type step uint8

const (
	stepServe    step = iota // a request is parsed
	stepHandBack             // the input needs net/http
	stepClose                // the connection is closed, idle or stopping
)

// mayLane reports whether a lane may take over the connection after this exchange.
func (x *exchange) mayLane() bool {
	r := x.r
	if r.Method == http.MethodPost {
		return false // net/http skips empty lines after a POST
	}
	if r.ContentLength != 0 && (r.Method != http.MethodPut || x.status != http.StatusNoContent) {
		return false // an unread body must not be parsed as a request
	}
	return x.rt.isRow() && r.ProtoMajor == 1 && r.ProtoMinor == 1 && !r.Close && len(x.w.Header()["Connection"]) == 0
}

// runLane serves the connection as a lane, if allowed, until it closes or returns to net/http.
func (x *exchange) runLane(ctx context.Context) {
	nc, ok := ctx.Value(connKey{}).(net.Conn)
	if !ok {
		return
	}
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(errClientLeft)
	l := &lane{s: x.s, nc: nc, cancel: cancel, watchDone: make(chan struct{}, 1)}
	l.entry = x.s.conns.addLane(nc, l)
	if l.entry == nil {
		return
	}
	defer x.s.conns.removeLane(nc, l)
	if err := l.hijack(x.w); err != nil {
		x.s.o.Log.DebugContext(ctx, "cannot switch a connection to the row fast path", "error", err.Error())
		return
	}
	l.req.inherit(x.r.WithContext(ctx))
	l.resp.attach(l)
	l.run(ctx)
}

// hijack flushes the current response and takes the connection from net/http.
func (l *lane) hijack(w http.ResponseWriter) error {
	c := http.NewResponseController(w)
	if err := c.Flush(); err != nil {
		return err
	}
	_, rw, err := c.Hijack()
	if err != nil {
		return err
	}
	ahead, err := rw.Peek(rw.Reader.Buffered()) // bytes that net/http has read ahead
	if err != nil {
		return errors.Join(err, l.nc.Close())
	}
	var in io.Reader = l.nc
	if len(ahead) > 0 {
		in = io.MultiReader(bytes.NewReader(bytes.Clone(ahead)), l.nc)
	}
	l.br = bufio.NewReaderSize(in, laneBytes)
	return nil
}

// run serves requests until the connection closes or is handed back.
func (l *lane) run(ctx context.Context) {
	stop := context.AfterFunc(ctx, func() { _ = rawConn(l.nc).Close() })
	handedBack := false
	defer func() { // also closes the connection after a panic
		stop()
		if !handedBack {
			_ = l.nc.Close() // it may be closed already
		}
	}()
	l.s.conns.setActive(l.entry, false)
	l.watchTimer = time.AfterFunc(time.Hour, l.watch)
	l.watchTimer.Stop()
	for open := true; open; {
		switch l.next() {
		case stepServe:
			open = l.serve()
		case stepHandBack:
			open = false
			handedBack = stop()
			if handedBack {
				l.handBack()
			}
		case stepClose:
			open = false
		}
	}
}

// next waits for a complete request.
func (l *lane) next() step {
	if l.br.Buffered() < requestStart {
		if err := l.await(); err != nil {
			return stepClose
		}
	}
	b, _ := l.br.Peek(l.br.Buffered()) // never fails
	head := headLength(b)
	var err error
	for timeout := headerTimeout; head < 0; timeout = 0 {
		if !l.req.validPrefix(b) {
			return stepHandBack // net/http may accept or reject it without further bytes
		}
		b, err = l.fill(len(b)+1, timeout)
		switch {
		case errors.Is(err, bufio.ErrBufferFull):
			return stepHandBack
		case err != nil:
			return stepClose
		}
		head = headLength(b)
	}
	if !l.req.parse(b[:head]) {
		return stepHandBack
	}
	whole := head + int(l.req.ContentLength)
	if len(b) < whole {
		if b, err = l.fill(whole, kv.ChunkTimeout); err != nil {
			return stepHandBack // net/http reads the body, and the handler reports any error
		}
	}
	l.req.setBody(b[head:whole])
	_, _ = l.br.Discard(whole) // never fails
	return stepServe
}

// fill waits until n bytes are buffered, and returns the buffer. A zero timeout keeps the current
// deadline. The error is bufio.ErrBufferFull if n exceeds laneBytes.
func (l *lane) fill(n int, timeout time.Duration) ([]byte, error) {
	if n > laneBytes {
		return nil, bufio.ErrBufferFull
	}
	if timeout != 0 {
		l.readBy = time.Time{}
		if err := l.nc.SetReadDeadline(time.Now().Add(timeout)); err != nil {
			return nil, err
		}
		if l.ending.Load() { // the call above may have overwritten the deadline of end
			return nil, errStreamEnded
		}
	}
	if _, err := l.br.Peek(n); err != nil {
		return nil, err
	}
	return l.br.Peek(l.br.Buffered())
}

// await waits for the first bytes of a request.
func (l *lane) await() error {
	if now := time.Now(); l.readBy.Sub(now) < IdleTimeout {
		l.readBy = now.Add(IdleTimeout + laneSlack)
		if err := l.nc.SetReadDeadline(l.readBy); err != nil {
			return err
		}
	}
	if l.ending.Load() { // the call above may have overwritten the deadline of end
		return errStreamEnded
	}
	_, err := l.br.Peek(requestStart)
	return err
}

// serve answers the parsed request, and reports whether the connection stays open.
func (l *lane) serve() bool {
	if now := l.s.conns.setActive(l.entry, true); l.writeBy.Sub(now) < laneWrite {
		l.writeBy = now.Add(laneWrite + laneSlack)
		if err := l.nc.SetWriteDeadline(l.writeBy); err != nil {
			return false
		}
	}
	l.resp.reset()
	l.handle()
	more := l.resp.finish() && !l.ending.Load()
	l.s.conns.setActive(l.entry, false)
	return more
}

func (l *lane) handle() {
	l.watchTimer.Reset(laneWatchDelay)
	defer l.unwatch()
	l.s.handle(&l.resp, l.req.Request)
}

// watch cancels the current request if the client disconnects.
func (l *lane) watch() {
	defer func() { l.watchDone <- struct{}{} }()
	_, err := l.br.Peek(1) // nil: a pipelined request
	if err != nil && !errors.Is(err, os.ErrDeadlineExceeded) {
		l.cancel(errClientLeft)
	}
}

// unwatch stops watch, or prevents its start.
func (l *lane) unwatch() {
	if l.watchTimer.Stop() {
		return
	}
	l.readBy = time.Time{}
	_ = l.nc.SetReadDeadline(time.Unix(1, 0)) // fails on a closed connection, which also ends watch
	<-l.watchDone
}

// handBack passes the connection and its unprocessed input to net/http.
func (l *lane) handBack() {
	g := bufferedConn{Conn: l.nc, br: l.br}
	var nc net.Conn = &g
	if t, ok := l.nc.(*tls.Conn); ok {
		nc = &bufferedTLSConn{bufferedConn: g, tls: t}
	}
	l.s.conns.handBack(l.nc, nc)
	listener := oneShotListener{nc: nc}
	_ = l.s.web.Serve(&listener) // returns at the second Accept
	if listener.nc != nil {      // not accepted, because the HTTP server is closed
		_ = nc.Close()
		l.s.conns.track(nc, http.StateClosed)
	}
}

var errListenerUsed = errors.New("the listener's only connection was accepted")

// oneShotListener yields one existing connection.
type oneShotListener struct{ nc net.Conn }

// Accept implements net.Listener.
func (s *oneShotListener) Accept() (net.Conn, error) {
	nc := s.nc
	s.nc = nil
	if nc == nil {
		return nil, errListenerUsed
	}
	return nc, nil
}

// Close implements net.Listener.
func (s *oneShotListener) Close() error { return nil }

// Addr implements net.Listener.
func (s *oneShotListener) Addr() net.Addr { return &net.UnixAddr{Name: "single"} }

// bufferedConn is a connection that first returns the bytes that a lane has buffered.
type bufferedConn struct {
	net.Conn

	br *bufio.Reader // nil once it is empty
}

// Read implements net.Conn.
func (g *bufferedConn) Read(p []byte) (int, error) {
	if g.br == nil {
		return g.Conn.Read(p)
	}
	n, err := g.br.Read(p[:min(len(p), g.br.Buffered())])
	if g.br.Buffered() == 0 {
		g.br = nil
	}
	return n, err
}

// Unwrap serves package socket.
func (g *bufferedConn) Unwrap() net.Conn { return g.Conn }

// bufferedTLSConn is a bufferedConn that exposes its TLS state.
type bufferedTLSConn struct {
	bufferedConn

	tls *tls.Conn
}

// ConnectionState gives net/http the value of Request.TLS.
func (g *bufferedTLSConn) ConnectionState() tls.ConnectionState { return g.tls.ConnectionState() }

// NetConn returns the connection under TLS.
func (g *bufferedTLSConn) NetConn() net.Conn { return g.tls.NetConn() }

func (l *lane) traits() traits { return traits{detached: true} }

// leave stops the lane after the response in progress, if any. In a drain, each response says that it is the last.
func (l *lane) leave(why reason) {
	if why == nodeStops {
		l.ending.Store(true)
		_ = l.nc.SetReadDeadline(time.Now()) // fails only on a closed connection
	}
}

func (l *lane) cut() { l.cancel(errNodeStopping) }
