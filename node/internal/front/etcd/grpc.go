package etcd

import (
	"context"
	"encoding/binary"
	"io"
	"net"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/encoding"
	"google.golang.org/grpc/keepalive"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"

	"tidal/node/internal/front/server"
	"tidal/node/internal/rows/kv"
	"tidal/node/internal/sys/answer"
	"tidal/node/internal/sys/process"
)

const (
	maxCalls       = 4096 // open on a connection; further ones wait in the client
	maxHeader      = 64 << 10
	callWorkers    = 8 // goroutines that a connection reuses
	prefaceTimeout = 10 * time.Second
	// freeStreams of a connection need no room, so a client with many streams cannot keep out the ordinary ones. The
	// limit of connections bounds them.
	freeStreams = 4
	// A small response counts as its size and gRPC's state for it. A stream has at most twice markerBytes of them unsent.
	queuedBytes = 256
	markerBytes = 8 << 10
	// Fixed windows bound the unread bytes of a call. A call that reads a large message widens its own.
	callWindow = 64 << 10
	connWindow = 4 << 20

	// clientPings lets a client ping at any rate, as etcd with TLS does. 0 would select grpc-go's default of 5 minutes.
	clientPings = time.Nanosecond
	// A silent client is pinged after pingAfter, and disconnected after pingTimeout more.
	pingAfter   = time.Minute
	pingTimeout = 20 * time.Second

	// endStreamsAfter is the time from GOAWAY to the end of the streams. By then the client opens new ones elsewhere.
	endStreamsAfter = 100 * time.Millisecond
	// closeAfter is the time without a request or a write after which a connection that drains is closed. A frozen
	// client must not hold up a stop.
	closeAfter = time.Second
	lastWrite  = 50 * time.Millisecond
)

// connection is an HTTP/2 connection. It has a gRPC server of its own, because grpc-go sends GOAWAY only to all
// connections of a server.
type connection struct {
	net.Conn

	s      *Service
	client *server.EtcdClient
	in     io.Reader // reads Conn
	codec  codec
	begun  time.Time

	accepted  atomic.Bool
	serving   chan struct{} // closed when gRPC reads; an earlier stop would close the connection without GOAWAY
	ending    chan struct{} // closed when the streams must end
	closed    chan struct{}
	readOnce  sync.Once
	closeOnce sync.Once
	receivers sync.WaitGroup

	writing sync.Mutex
	mu      sync.Mutex // guards the next two
	frames  frames
	deaf    bool // gRPC gets no more input

	unsent   unsent
	arriving chan struct{} // a semaphore of maxArriving

	streams  atomic.Int64 // open
	requests atomic.Int64 // in progress, without the streams themselves
	active   atomic.Int64 // last write, or start or end of a call, in nanoseconds after begun
	stopped  atomic.Bool  // the node has cut the calls off
}

// ServeHTTP2 serves gRPC on a connection, from its preface on. It returns when the connection is closed and its calls
// have ended. When ctx ends, it cuts them off.
func (s *Service) ServeHTTP2(ctx context.Context, nc net.Conn, client *server.EtcdClient) {
	c := &connection{
		Conn: nc, s: s, client: client, in: s.o.Rows.Paced(nc), codec: newCodec(), begun: time.Now(), frames: newFrames(),
		serving: make(chan struct{}), ending: make(chan struct{}), closed: make(chan struct{}), arriving: make(chan struct{}, maxArriving),
	}
	rpc := grpc.NewServer(
		grpc.UnknownServiceHandler(c.handle), grpc.NumStreamWorkers(callWorkers), grpc.ForceServerCodecV2(c.codec),
		grpc.MaxConcurrentStreams(maxCalls), grpc.MaxHeaderListSize(maxHeader),
		grpc.StaticStreamWindowSize(callWindow), grpc.StaticConnWindowSize(connWindow), grpc.ConnectionTimeout(prefaceTimeout),
		grpc.KeepaliveEnforcementPolicy(keepalive.EnforcementPolicy{MinTime: clientPings, PermitWithoutStream: true}),
		grpc.KeepaliveParams(keepalive.ServerParameters{Time: pingAfter, Timeout: pingTimeout}),
	)
	defer context.AfterFunc(ctx, func() {
		c.stopped.Store(true)
		c.cutOff()
	})()
	var running sync.WaitGroup
	running.Go(func() { _ = rpc.Serve(&listener{c: c, closed: make(chan struct{})}) }) // fails only after a stop
	select {
	case <-client.Leaving():
	case <-c.closed:
	}
	select {
	case <-c.serving:
	case <-c.closed:
	}
	running.Go(c.drain)
	rpc.GracefulStop()
	_ = c.Close() // it may be closed already
	running.Wait()
	c.unsent.releaseAll()
	c.receivers.Wait()
}

// drain follows a GOAWAY: it ends the streams, and closes the connection unless the client does.
func (c *connection) drain() {
	c.touch()
	select {
	case <-time.After(endStreamsAfter):
	case <-c.closed:
	}
	close(c.ending)
	tick := time.NewTicker(closeAfter / 10)
	defer tick.Stop()
	for !c.stopReadingIfIdle() {
		select {
		case <-tick.C:
		case <-c.closed:
			return
		}
	}
	c.cutOff()
}

// cutOff closes the connection, and counts the calls that lose their answers for the report of a roll.
func (c *connection) cutOff() {
	c.mu.Lock()
	c.deaf = true
	goAway := c.frames.goAway()
	c.mu.Unlock()
	// gRPC names the last stream only once the client has acknowledged the first GOAWAY, or after 5 s. Without that, a
	// client that was too slow would fail the calls that it has sent meanwhile, instead of sending them elsewhere.
	// An unsent answer may be in the middle of a frame, and a held lock means that the client does not read.
	if !c.unsent.hasUnary() && c.writing.TryLock() {
		_ = c.SetWriteDeadline(time.Now().Add(lastWrite)) // both fail only if the client is gone
		_, _ = c.Conn.Write(goAway)
		defer c.writing.Unlock()
	}
	for range c.unsent.cut() {
		c.s.o.Rows.Report(kv.Outcome{Cut: true})
	}
	_ = c.Close() // it may be closed already
}

// stopReadingIfIdle ends the input of a connection that has been idle for long enough, and reports whether it did.
func (c *connection) stopReadingIfIdle() bool {
	patience := closeAfter
	if c.unsent.hasUnary() { // a slow reader takes its answer in bursts
		patience = server.StalledAfter
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	silence := time.Since(c.begun) - time.Duration(c.active.Load())
	if c.requests.Load() == 0 && silence >= patience {
		c.deaf = true
	}
	return c.deaf
}

func (c *connection) touch() { c.active.Store(int64(time.Since(c.begun))) }

// Read implements net.Conn.
func (c *connection) Read(p []byte) (int, error) {
	c.readOnce.Do(func() { close(c.serving) })
	n, err := c.in.Read(p)
	c.mu.Lock()
	deaf := c.deaf
	if !deaf && c.frames.scan(p[:n]) {
		c.touch()
	}
	c.mu.Unlock()
	if deaf {
		<-c.closed
		return 0, net.ErrClosed
	}
	return n, err
}

// Write implements net.Conn.
func (c *connection) Write(p []byte) (int, error) {
	c.writing.Lock()
	defer c.writing.Unlock()
	defer c.touch()
	n, err := c.Conn.Write(p)
	c.client.Receiver().Sent(n)
	return n, err
}

// Close implements net.Conn.
func (c *connection) Close() error {
	c.closeOnce.Do(func() { close(c.closed) })
	return c.Conn.Close()
}

// handle serves every call of the connection.
func (c *connection) handle(_ any, stream grpc.ServerStream) error {
	ctx := stream.Context()
	name, _ := grpc.Method(ctx)
	m := c.s.method(name)
	if !m.lasts() {
		process.GrowStack()
	}
	in, ok := grpc.ServerTransportStreamFromContext(ctx).(messageReader)
	if !ok {
		return status.Error(codes.Internal, "tidal: it was built with an unsuitable release of grpc-go")
	}
	if in.RecvCompress() != "" { // a compressed copy would hold no room
		if err := grpc.SetSendCompressor(ctx, encoding.Identity); err != nil {
			return readError(err)
		}
	}
	g := &grpcCall{stream: stream, c: c, streams: m.streams}
	g.messages = messages{in: in, call: &g.call, arriving: c.arriving, input: c, codec: c.codec}
	g.call = call{
		transport: g, s: c.s, ending: c.ending, receivers: &c.receivers,
		requireLeader: slices.Contains(metadata.ValueFromIncomingContext(ctx, rpctypes.MetadataRequireLeaderKey), rpctypes.MetadataHasLeader),
	}
	if m.lasts() {
		g.call.budgeted = c.streams.Add(1) > freeStreams
		defer c.streams.Add(-1)
	}
	return c.s.serve(ctx, m, &g.call, c.client)
}

// grpcCall implements transport.
type grpcCall struct {
	messages

	stream grpc.ServerStream
	c      *connection
	call   call

	streams  bool
	unmarked int             // cost of the small responses since the last marker
	marker   <-chan struct{} // closed when that marker has left
}

func (g *grpcCall) cut() bool { return g.c.stopped.Load() }

// send returns once gRPC has queued the message, so the room passes to the message's buffer.
func (g *grpcCall) send(ctx context.Context, m proto.Message, reservation *answer.Reservation) error {
	if reservation.Bytes() > 0 {
		_, err := g.sendWatched(m, reservation)
		return err
	}
	reservation.Release()
	if !g.streams {
		return g.stream.SendMsg(m)
	}
	return g.sendSmall(ctx, m)
}

// sendSmall sends a response of a stream that holds no room. gRPC would queue 64 KiB of them for a client that does not
// read, which takes up to six times that memory. Instead, a marker follows each markerBytes, and waits for the one before.
func (g *grpcCall) sendSmall(ctx context.Context, m proto.Message) (err error) {
	g.unmarked += proto.Size(m) + queuedBytes
	if g.unmarked < markerBytes {
		return g.stream.SendMsg(m)
	}
	if g.marker != nil {
		select {
		case <-g.marker:
		case <-ctx.Done():
			return context.Cause(ctx)
		}
	}
	g.unmarked = 0
	g.marker, err = g.sendWatched(m, nil)
	return err
}

// sendWatched returns a channel that is closed when the response has left.
func (g *grpcCall) sendWatched(m proto.Message, reservation *answer.Reservation) (left <-chan struct{}, _ error) {
	out, err := g.c.unsent.encode(m, !g.streams, reservation, g.c.client)
	if err != nil {
		return nil, err
	}
	err = g.stream.SendMsg(out)
	if g.stream.Context().Err() != nil || err != nil { // gRPC may drop the buffer of a cancelled call without freeing it
		out.release()
	}
	return out.left, err
}

func (g *grpcCall) begin() func() {
	g.c.requests.Add(1)
	return func() {
		g.c.touch()
		g.c.requests.Add(-1)
	}
}

// listener yields one connection, and then waits for Close.
type listener struct {
	c      *connection
	closed chan struct{}
	once   sync.Once
}

// Accept implements net.Listener.
func (l *listener) Accept() (net.Conn, error) {
	if !l.c.accepted.Swap(true) {
		return l.c, nil
	}
	<-l.closed
	return nil, net.ErrClosed
}

// Close implements net.Listener.
func (l *listener) Close() error {
	l.once.Do(func() { close(l.closed) })
	return nil
}

// Addr implements net.Listener.
func (l *listener) Addr() net.Addr { return l.c.LocalAddr() }

// Of HTTP/2, RFC 9113.
const (
	prefaceBytes = 24
	frameHeader  = 9 // bytes: length, type, flags, stream
	frameHeaders = 1 // the type of the frame that opens a stream
	frameGoAway  = 7
)

// frames follows the bytes from a client, to know the last stream that it has opened. gRPC validates them.
type frames struct {
	skip   int // bytes up to the next frame header
	header [frameHeader]byte
	filled int // bytes of header
	last   uint32
}

func newFrames() frames { return frames{skip: prefaceBytes} }

// scan takes the next bytes, and reports whether they open a stream.
func (f *frames) scan(p []byte) (opened bool) {
	for len(p) > 0 {
		n := min(f.skip, len(p))
		f.skip = f.skip - n
		p = p[n:]
		n = copy(f.header[f.filled:], p)
		f.filled = f.filled + n
		p = p[n:]
		if f.filled < frameHeader {
			break
		}
		f.filled = 0
		f.skip = int(binary.BigEndian.Uint32(f.header[:]) >> 8)
		if stream := binary.BigEndian.Uint32(f.header[5:]) &^ (1 << 31); f.header[3] == frameHeaders && stream > f.last {
			f.last = stream
			opened = true
		}
	}
	return opened
}

// goAway returns the frame that tells the client that no later stream was read.
func (f *frames) goAway() []byte {
	frame := []byte{0, 0, 8, frameGoAway, 0, 0, 0, 0, 0}
	return append(binary.BigEndian.AppendUint32(frame, f.last), 0, 0, 0, 0) // NO_ERROR
}
