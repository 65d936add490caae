package client

import (
	"bufio"
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/url"
	"runtime"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"tidal/node/api"
	"tidal/node/client/internal/chooser"
	"tidal/node/internal/format/wire"
	"tidal/node/kit/progress"
)

const (
	streamPath  = "/v1/stream"
	streamDial  = 5 * time.Second        // timeout for dialling and upgrading
	streamCheck = 250 * time.Millisecond // interval of liveness checks
	// streamDead is the number of unanswered liveness checks in a row after which a stream with
	// open calls counts as dead, even if no other node is ready.
	streamDead = 12
	// streamIdle is the number of checks in a row without a call after which a stream is closed.
	// That many checks take less time than the node's idle timeout.
	streamIdle   = 360
	streamBuffer = 64 << 10
	maxReply     = api.MaxValue + 16<<10
)

var (
	errIdle     = errors.New("the stream was idle")
	errSilent   = errors.New("the node is silent, or cut off from its peers")
	errDraining = errors.New("the node asked its clients to reconnect")
	errClosed   = errors.New("the client was closed")
)

// stream is a framed connection to a node that multiplexes calls.
type stream struct {
	node, endpoint string
	cluster        *chooser.Identity // nil if the cluster is unknown
	nodes          *chooser.Chooser  // nil with Options.Once
	conn           net.Conn
	br             *bufio.Reader
	received       atomic.Uint64 // number of reads that have returned
	frames         atomic.Uint64 // number of whole frames received
	uploads        atomic.Int64  // pending calls with a large value
	cutOff         atomic.Bool   // the last pong says that the node is cut off
	done           chan struct{} // closed when it has ended

	mu struct {
		sync.Mutex
		last     uint64
		pending  map[uint64]pendingCall
		draining bool      // no new calls are accepted
		ended    error     // nil while the stream is open
		broke    time.Time // time of an abnormal end
	}
	out struct {
		sync.Mutex
		buf, spare []byte // buf waits to be written
	}
	wake chan struct{} // wakes the writer; capacity 1
}

// pendingCall is a call that waits for its reply.
type pendingCall struct {
	reply    chan<- streamReply
	transfer *transfer
}

type streamReply struct {
	payload []byte
	err     error
}

// dialStream connects to an endpoint and asks for a stream.
func (c *Client) dialStream(ctx context.Context, endpoint string) (*stream, error) {
	ctx, cancel := progress.WithTimeout(ctx, streamDial)
	defer cancel()
	u, err := url.Parse(endpoint)
	if err != nil {
		return nil, err
	}
	q := call{cluster: c.nodes.Cluster()}
	if err = c.checkRelease(ctx, endpoint, &q); err != nil {
		return nil, err
	}
	conn, err := c.dial(ctx, "tcp", hostPort(u))
	if err != nil {
		return nil, err
	}
	raw := conn
	stop := context.AfterFunc(ctx, func() { _ = raw.Close() })
	defer stop()
	s, err := c.upgrade(ctx, conn, u, q.cluster)
	if err != nil {
		return nil, errors.Join(err, raw.Close())
	}
	if !stop() {
		return nil, ctx.Err()
	}
	s.endpoint = endpoint
	s.cluster = cmp.Or(q.cluster, c.nodes.Cluster())
	if !c.o.Once {
		s.nodes = c.nodes
	}
	return s, nil
}

func hostPort(u *url.URL) string {
	if u.Port() != "" {
		return u.Host
	}
	if u.Scheme == "http" {
		return net.JoinHostPort(u.Hostname(), "80")
	}
	return net.JoinHostPort(u.Hostname(), "443")
}

// upgrade performs the TLS handshake and the HTTP upgrade to the stream protocol.
func (c *Client) upgrade(ctx context.Context, conn net.Conn, u *url.URL, cluster *chooser.Identity) (*stream, error) {
	if u.Scheme == "https" {
		conf := &tls.Config{MinVersion: tls.VersionTLS13}
		if c.o.TLS != nil {
			conf = c.o.TLS.Clone()
		}
		if conf.ServerName == "" {
			conf.ServerName = u.Hostname()
		}
		conf.NextProtos = []string{"http/1.1"}
		conf.DynamicRecordSizingDisabled = true // small records do not help: only complete frames are processed
		t := tls.Client(conn, c.tlsConfig(conf))
		if err := t.HandshakeContext(ctx); err != nil {
			return nil, err
		}
		conn = t
	}
	request := "GET " + streamPath + " HTTP/1.1\r\nHost: " + u.Host + "\r\nConnection: Upgrade\r\nUpgrade: " + wire.ClientProtocol + "\r\n"
	if cluster != nil {
		request += api.HeaderCluster + ": " + cluster.Header[0] + "\r\n"
	}
	if _, err := io.WriteString(conn, request+"\r\n"); err != nil {
		return nil, err
	}
	br := bufio.NewReaderSize(conn, streamBuffer)
	resp, err := http.ReadResponse(br, &http.Request{Method: http.MethodGet})
	if err != nil {
		return nil, err
	}
	defer func() { _ = resp.Body.Close() }() // read only
	if resp.StatusCode != http.StatusSwitchingProtocols || !strings.EqualFold(resp.Header.Get("Upgrade"), wire.ClientProtocol) {
		body, err := io.ReadAll(io.LimitReader(resp.Body, 64<<10))
		if err != nil {
			return nil, err
		}
		a := &answer{status: resp.StatusCode, header: resp.Header, body: body}
		return nil, fmt.Errorf("no stream: %w", refusal(u.Scheme+"://"+u.Host, http.MethodGet, a))
	}
	c.nodes.Observe(u.Scheme+"://"+u.Host, resp)
	s := &stream{
		node: resp.Header.Get(api.HeaderNode),
		conn: conn,
		br:   br,
		done: make(chan struct{}),
		wake: make(chan struct{}, 1),
	}
	s.mu.pending = map[uint64]pendingCall{}
	return s, nil
}

// run serves the stream until it ends.
func (s *stream) run() {
	var wg sync.WaitGroup
	wg.Go(s.watch)
	wg.Go(s.write)
	s.end(s.dispatch())
	wg.Wait()
}

// Read reads from the connection, and counts every read as a sign of life. Counting only whole
// frames would not do, because a large frame takes long on a slow network.
func (s *stream) Read(p []byte) (int, error) {
	defer s.received.Add(1)
	return s.br.Read(p)
}

// dispatch passes on incoming frames until an error occurs.
func (s *stream) dispatch() error {
	for {
		kind, payload, err := wire.ReadFrame(s, maxReply)
		if err != nil {
			return err
		}
		s.frames.Add(1)
		switch kind {
		case wire.FrameReply:
			reply, err := wire.DecodeReply(payload)
			if err != nil {
				return err
			}
			s.deliver(reply)
		case wire.FramePong:
			s.notePong(payload)
		case wire.FrameRenew:
			s.drain()
		default:
			return fmt.Errorf("%w: a frame of kind %d has no place on a client's stream", wire.ErrMalformed, kind)
		}
	}
}

func (s *stream) deliver(r wire.Reply) {
	if to := s.forget(r.ID); to != nil {
		out := streamReply{payload: r.Payload}
		if r.Err != nil {
			out.err = r.Err
		}
		to <- out
	}
}

// forget removes a pending call and returns its reply channel, or nil if it is not pending. A
// draining stream ends with its last call.
func (s *stream) forget(id uint64) chan<- streamReply {
	s.mu.Lock()
	to := s.mu.pending[id].reply
	delete(s.mu.pending, id)
	over := s.mu.draining && len(s.mu.pending) == 0
	s.mu.Unlock()
	if over {
		s.end(errDraining)
	}
	return to
}

// drain rejects new calls, and ends the stream once the pending ones are complete.
func (s *stream) drain() {
	s.mu.Lock()
	s.mu.draining = true
	over := len(s.mu.pending) == 0
	s.mu.Unlock()
	if over {
		s.end(errDraining)
	}
}

// end closes the stream and fails the pending calls. Only the first cause is recorded.
func (s *stream) end(cause error) {
	s.mu.Lock()
	first := s.mu.ended == nil
	if first {
		s.mu.ended = cause
		if !errors.Is(cause, errIdle) && !errors.Is(cause, errDraining) {
			s.mu.broke = time.Now()
		}
	}
	lost := s.mu.pending
	s.mu.pending = map[uint64]pendingCall{}
	s.mu.Unlock()
	if first {
		close(s.done)
		raw := s.conn
		if t, ok := raw.(*tls.Conn); ok {
			raw = t.NetConn() // skip TLS close_notify, which blocks if the node does not read
		}
		_ = raw.Close() // it may be closed already
	}
	for _, pending := range lost {
		pending.reply <- streamReply{err: &transportError{err: cause, sent: true}}
	}
}

// usable reports whether the stream takes calls.
func (s *stream) usable() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.mu.ended == nil && !s.mu.draining
}

// broke returns the time of the stream's abnormal end, or zero.
func (s *stream) broke() time.Time {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.mu.broke
}

// call sends a request and waits for its reply. It returns a *transportError or the node's error.
func (s *stream) call(ctx context.Context, q *wire.ClientRequest) ([]byte, error) {
	if len(q.Value) >= largeUpload {
		s.uploads.Add(1)
		defer s.uploads.Add(-1)
	}
	attempt := &transfer{ctx: ctx, began: time.Now()}
	reply := make(chan streamReply, 1)
	s.mu.Lock()
	if s.mu.ended != nil || s.mu.draining {
		cause := s.mu.ended
		if cause == nil {
			cause = errDraining
		}
		s.mu.Unlock()
		return nil, &transportError{err: cause}
	}
	s.mu.last++
	id := s.mu.last
	s.mu.pending[id] = pendingCall{reply: reply, transfer: attempt}
	s.mu.Unlock()
	s.push(callFrame(ctx, id, q))
	select {
	case r := <-reply:
		if r.err != nil {
			attempt.fail()
		}
		return r.payload, r.err
	case <-ctx.Done():
	}
	s.forget(id)
	if len(q.Value) >= streamBuffer || time.Since(attempt.began) >= missedAfter {
		s.drain() // on a slow network, later calls would wait behind the bytes of abandoned calls
	}
	select {
	case r := <-reply: // the reply raced with the cancellation
		return r.payload, r.err
	default:
		return nil, &transportError{err: ctx.Err(), sent: true}
	}
}

// callFrame encodes a call. It gives the node slightly less time than ctx has left, so that the
// node's error arrives before ctx ends.
func callFrame(ctx context.Context, id uint64, q *wire.ClientRequest) []byte {
	c := wire.Call{ID: id, Method: wire.ClientRow}
	if deadline, ok := progress.Deadline(ctx); ok {
		c.Timeout = serverTimeout(time.Until(deadline))
	}
	b := make([]byte, wire.FrameHeader, wire.FrameHeader+64+len(q.Table)+len(q.Key)+len(q.Idem)+len(q.Value))
	b = wire.AppendCall(b, c)
	return wire.FinishFrame(wire.AppendClientRequest(b, q), wire.FrameCall)
}

// push queues a frame. It never blocks, so a slow node cannot hold a caller past its deadline.
func (s *stream) push(frame []byte) {
	s.out.Lock()
	s.out.buf = append(s.out.buf, frame...)
	s.out.Unlock()
	select {
	case s.wake <- struct{}{}:
	default: // a wake-up is already pending
	}
}

// write sends queued frames until the stream ends. A write error ends the stream, and watch ends a
// write that is stuck.
func (s *stream) write() {
	for {
		select {
		case <-s.wake:
		case <-s.done:
			return
		}
		runtime.Gosched() // let runnable callers add their frames to this write
		s.out.Lock()
		b := s.out.buf
		s.out.buf = s.out.spare
		s.out.Unlock()
		if len(b) > 0 { // the previous write may have taken all frames
			if _, err := s.conn.Write(b); err != nil {
				s.end(err)
				return
			}
		}
		if cap(b) > 1<<20 {
			b = nil
		}
		s.out.Lock()
		s.out.spare = b[:0]
		s.out.Unlock()
	}
}
