package peer

import (
	"bufio"
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"io"
	"net"
	"runtime"
	"sync"
	"sync/atomic"
	"time"

	"tidal/node/internal/format/wire"
	"tidal/node/internal/sys/notify"
	"tidal/node/kit/progress"
)

const (
	writeChunk    = 256 << 10       // bytes of one write
	writeTimeout  = 5 * time.Second // of one write
	readBuffer    = 64 << 10
	confirmBytes  = 16 << 10 // see confirmReceipt; more than a call of CallAddress, which expects only its reply
	pingInterval  = time.Second
	dialSilence   = 3  // ping intervals without a byte after which the dialling side closes
	acceptSilence = 10 // the same for the accepting side, which only frees resources
)

var (
	errClosedByPeer = errors.New("the other side closed the connection")
	errRenewed      = errors.New("the connection was replaced after a certificate change")
)

// session is one connection that uses the peer protocol.
type session struct {
	conn    net.Conn
	br      *bufio.Reader
	tap     *tap
	remote  wire.Hello
	expires time.Time // expiry of the remote's certificate; zero: never

	state    *tls.ConnectionState // nil in plaintext
	own      *x509.Certificate    // certificate that this node presented; nil if unknown
	renew    func()               // handles FrameRenew; nil if the remote must not send it
	replaced chan struct{}        // closed when the connection is replaced

	// nonMember means that this node belongs to a cluster and the remote to none. The remote may make
	// calls, but is not treated as the member with its id, which may still be running.
	nonMember bool

	confirmed atomic.Uint64 // tap.bytes at the last ping in either direction
	trips     roundTrips
	queue     queue
	wbuf      []byte        // owned by the holder of the writer role, like the next two fields
	sent      int           // bytes written since data last arrived
	received  uint64        // tap.bytes when sent was reset
	done      chan struct{} // closed by close
	mu        struct {
		sync.Mutex
		err error
	}
}

// tap is a reader that records the amount and time of incoming data.
type tap struct {
	io.Reader
	bytes   atomic.Uint64
	contact *contact // nil until the remote is admitted
	started time.Time

	// Only the reading goroutine uses these.
	onSlowFrame func()    // is called again and again while one frame takes long to arrive; may be nil
	frameSince  time.Time // first read of the current frame, or the last such call; zero between frames
}

// Read reads from the connection.
func (p *tap) Read(b []byte) (int, error) {
	n, err := p.Reader.Read(b)
	if n > 0 {
		p.bytes.Add(uint64(n))
		p.touch()
		p.noteFramePart()
	}
	return n, err
}

func (p *tap) noteFramePart() {
	switch {
	case p.onSlowFrame == nil:
	case p.frameSince.IsZero():
		p.frameSince = time.Now()
	case time.Since(p.frameSince) >= progress.SlowAfter:
		p.frameSince = time.Now()
		p.onSlowFrame()
	}
}

func (p *tap) touch() {
	if p.contact != nil {
		p.contact.at.Store(int64(time.Since(p.started)))
	}
}

func newSession(conn net.Conn, r io.Reader, started time.Time) *session {
	s := &session{conn: conn, tap: &tap{Reader: r, started: started}, done: make(chan struct{}), replaced: make(chan struct{})}
	s.br = bufio.NewReaderSize(s.tap, readBuffer)
	s.queue.wake = make(chan struct{}, 1)
	return s
}

// close closes the connection; the first cause counts.
func (s *session) close(cause error) {
	s.mu.Lock()
	first := s.mu.err == nil
	if first {
		s.mu.err = cause
	}
	s.mu.Unlock()
	if first {
		close(s.done)
		s.queue.close()
		// Close the socket directly: TLS would send close_notify and block on a peer that does not read.
		// Frame lengths already reveal truncation.
		_ = rawConn(s.conn).Close()
	}
}

// rawConn returns the connection under TLS.
func rawConn(conn net.Conn) net.Conn {
	if c, ok := conn.(*tls.Conn); ok {
		return c.NetConn()
	}
	return conn
}

// cause returns why the session was closed.
func (s *session) cause() error {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.mu.err
}

// timing configures a session's periodic messages and its timeout.
type timing struct {
	silence     int           // ping intervals without a byte after which it closes
	pings       bool          // send pings
	beat        func() []byte // returns the next heartbeat, or nil to skip one; nil on connections without heartbeats
	interval    time.Duration // heartbeat interval
	nudge       <-chan struct{}
	alignBeat   <-chan struct{} // signals that a heartbeat was sent to another peer
	alignOthers func()          // signals alignBeat on all raft links
}

// run passes all frames except ping, pong and renew to read, until the connection breaks, ctx ends
// or the session is closed. It waits for the writer goroutine and returns the cause.
func (s *session) run(ctx context.Context, p timing, read func(wire.FrameKind, []byte) error) error {
	stop := context.AfterFunc(ctx, func() { s.close(context.Cause(ctx)) })
	defer stop()
	var wg sync.WaitGroup
	wg.Go(func() { s.close(s.write(p)) })
	s.close(s.read(p, read))
	wg.Wait()
	return s.cause()
}

func (s *session) read(p timing, each func(wire.FrameKind, []byte) error) error {
	for {
		kind, payload, err := wire.ReadFrame(s.br, wire.MaxFrame)
		if errors.Is(err, io.EOF) {
			return errClosedByPeer
		}
		if err != nil {
			return err
		}
		s.tap.frameSince = time.Time{}
		switch kind {
		case wire.FramePing:
			s.confirmed.Store(s.tap.bytes.Load())
			if p.pings { // the accepting side pings only to say that it is reading, so a slow write may go on
				_ = s.conn.SetWriteDeadline(time.Now().Add(writeTimeout)) // fails only on a closed connection
			}
			// If the queue is full, its frames prove liveness as well as a pong.
			_ = s.queue.push(item{kind: wire.FramePong})
		case wire.FramePong:
			s.trips.pong()
		case wire.FrameRenew:
			if s.renew == nil {
				return unexpected(kind)
			}
			s.renew()
		case wire.FrameRaft, wire.FrameHeartbeat, wire.FrameCall, wire.FrameReply, wire.FrameHello, wire.FrameVerdict:
			if err := each(kind, payload); err != nil {
				return err
			}
		default:
			return unexpected(kind)
		}
	}
}

func unexpected(kind wire.FrameKind) error {
	return fmt.Errorf("%w: a frame of kind %d is not allowed on this connection", wire.ErrMalformed, kind)
}

// send queues a frame on a call connection. If the writer role is free, it writes the queue
// itself, which saves a goroutine wake-up per frame.
func (s *session) send(ctx context.Context, it item) error {
	isWriter, err := s.queue.pushWait(ctx, it)
	if isWriter {
		s.gather()
		for round := 1; ; round++ {
			wrote := s.drain(maxUnheard-s.unheard(), maxDirect)
			if !s.queue.releaseWriter(wrote > 0 && round < directRounds) {
				break
			}
		}
	}
	return err
}

// gather yields, so that runnable goroutines can add frames to the next write. A backlog is written at once, because
// each yield takes long under overload.
func (s *session) gather() {
	if s.queue.size() < maxDirect {
		runtime.Gosched()
	}
}

// drain writes about limit bytes of the queue and returns the count. The caller must hold the
// writer role. A write error closes the session.
func (s *session) drain(limit, longest int) int {
	buf, tail := s.queue.take(s.wbuf[:0], limit, longest)
	s.sent = s.unheard() + len(buf) + len(tail)
	if err := s.writeFrames(buf, tail); err != nil {
		s.close(err)
	}
	s.wbuf = buf
	return len(buf) + len(tail)
}

// unheard returns the bytes written since data last arrived from the peer.
func (s *session) unheard() int {
	if heard := s.tap.bytes.Load(); heard != s.received {
		s.received = heard
		s.sent = 0
	}
	return s.sent
}

// write is the session's writer loop. It sends heartbeats ahead of queued frames, until the
// session is closed or fails.
func (s *session) write(p timing) error {
	watch := notify.Tick(pingInterval)
	beats := newBeats(p)
	defer beats.stop()
	buf := beats.append(nil)
	leave := s.replaced
	quiet := silence{limit: p.silence, last: time.Now()}
	for {
		var err error
		if p.beat != nil {
			buf, err = s.writeQueue(buf)
		} else if s.queue.acquireWriter() {
			s.drain(writeChunk, wire.MaxFrame)
			s.queue.releaseWriter(false)
		}
		if err != nil {
			return err
		}
		select {
		case <-s.done:
			return s.cause()
		case <-leave:
			if p.beat == nil {
				leave = nil // the last pending call closes the session
				continue
			}
			return s.flush(buf)
		case <-s.queue.wake:
			s.gather()
			buf = beats.due(buf)
		case <-p.alignBeat:
			if beats.soon() {
				buf = beats.append(buf)
			}
		case <-beats.c:
			buf = beats.append(buf)
		case <-p.nudge:
			buf = beats.append(buf)
		case <-watch:
			watch = notify.Tick(pingInterval)
			if err := s.checkAlive(&quiet, time.Now()); err != nil {
				return err
			}
			buf = s.ping(p, buf)
		}
	}
}

// confirmReceipt is for the accepting side. On a slow link the other side's pings wait behind its
// data, so it gets no pongs, and would close the connection. This side therefore reports that data
// arrives. It sends a ping, because a pong would be taken for the end of a round trip.
func (s *session) confirmReceipt() {
	arrived := s.tap.bytes.Load()
	if arrived >= s.confirmed.Load()+confirmBytes {
		s.confirmed.Store(arrived)
		_ = s.queue.push(item{kind: wire.FramePing}) // a full queue makes the ping unnecessary
	}
}

// ping appends or queues a ping, if one is due.
func (s *session) ping(p timing, buf []byte) []byte {
	switch {
	case !p.pings:
		s.confirmReceipt()
	case p.beat != nil:
		s.trips.ping()
		return wire.AppendFrame(buf, wire.FramePing, nil)
	default:
		_ = s.queue.push(item{kind: wire.FramePing}) // a full queue makes the ping unnecessary
	}
	return buf
}

// writeQueue writes buf followed by queued frames, and returns an empty buffer.
func (s *session) writeQueue(buf []byte) ([]byte, error) {
	buf, tail := s.queue.take(buf, writeChunk, wire.MaxFrame)
	return buf[:0], s.writeFrames(buf, tail)
}

// writeFrames writes the results of queue.take.
func (s *session) writeFrames(frames, tail []byte) error {
	if err := s.writeAll(frames, writeTimeout); err != nil {
		return err
	}
	return s.writeAll(tail, writeTimeout)
}

// checkAlive returns an error if the remote has timed out or its certificate has expired.
func (s *session) checkAlive(quiet *silence, now time.Time) error {
	if err := quiet.check(now, s.tap.bytes.Load()); err != nil {
		return err
	}
	if !s.expires.IsZero() && now.After(s.expires) {
		return errExpired
	}
	return nil
}

// flush writes the remaining queue of a replaced connection, and returns errRenewed.
func (s *session) flush(buf []byte) error {
	for {
		frames, tail := s.queue.take(buf[:0], writeChunk, wire.MaxFrame)
		if len(frames) == 0 {
			return errRenewed
		}
		if err := s.writeFrames(frames, tail); err != nil {
			return err
		}
	}
}

// beats schedules a session's heartbeats.
type beats struct {
	p      timing
	ticker *time.Ticker // nil on a connection without heartbeats
	c      <-chan time.Time
	last   time.Time
}

func newBeats(p timing) *beats {
	b := &beats{p: p}
	if p.beat != nil {
		b.ticker = time.NewTicker(p.interval)
		b.c = b.ticker.C
	}
	return b
}

func (b *beats) stop() {
	if b.ticker != nil {
		b.ticker.Stop()
	}
}

// due adds a heartbeat to a write if one is requested or due soon. A separate write shortly
// afterwards would wake both nodes again, and wake-ups are the main cost of an idle cluster. For
// the same reason it triggers the heartbeats to other peers.
func (b *beats) due(buf []byte) []byte {
	select {
	case <-b.p.nudge:
		return b.append(buf)
	default:
	}
	if !b.soon() {
		return buf
	}
	b.p.alignOthers()
	return b.append(buf)
}

// soon reports whether a heartbeat is due within half an interval.
func (b *beats) soon() bool { return b.ticker != nil && time.Since(b.last) >= b.p.interval/2 }

// append appends a heartbeat, if the connection has them, and restarts the interval.
func (b *beats) append(buf []byte) []byte {
	if b.ticker == nil {
		return buf
	}
	b.last = time.Now()
	b.ticker.Reset(b.p.interval)
	if payload := b.p.beat(); payload != nil {
		return wire.AppendFrame(buf, wire.FrameHeartbeat, payload)
	}
	return buf
}

// writeAll writes b in chunks with a deadline each, so that a large frame on a slow network does
// not time out.
func (s *session) writeAll(b []byte, timeout time.Duration) error {
	for len(b) > 0 {
		n := min(len(b), writeChunk)
		if err := s.conn.SetWriteDeadline(time.Now().Add(timeout)); err != nil {
			return err
		}
		if err := writeAsOneBatch(s.conn, b[:n]); err != nil {
			return err
		}
		b = b[n:]
	}
	return nil
}

// silence counts ping intervals in which nothing arrived.
type silence struct {
	limit int
	count int
	bytes uint64
	last  time.Time
}

// check is called each ping interval with the total of received bytes. If this process ran late,
// the count restarts, because the peer is not at fault.
func (q *silence) check(now time.Time, bytes uint64) error {
	late := now.Sub(q.last) > pingInterval+pingInterval/2
	q.last = now
	if bytes != q.bytes || late {
		q.bytes = bytes
		q.count = 0
		return nil
	}
	q.count++
	if q.count >= q.limit {
		return fmt.Errorf("no data received for %s", time.Duration(q.limit)*pingInterval)
	}
	return nil
}
