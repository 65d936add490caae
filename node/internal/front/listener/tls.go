package listener

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"os"
	"runtime"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"tidal/node/internal/front/server"
	"tidal/node/internal/raft/peer"
	"tidal/node/internal/sys/pace"
	"tidal/node/kit/dialer"
)

// servedConn is the connection under TLS. It records the certificate that this node presented.
type servedConn struct {
	net.Conn

	leaf  atomic.Pointer[x509.Certificate]
	both  atomic.Bool   // the client has offered HTTP/2, and then HTTP/1.1
	reads chan struct{} // closed at the first read
	first sync.Once

	silent atomic.Bool // nothing has arrived since the handshake
	spare  func() bool
}

// Read implements net.Conn. net/http closes a connection whose first request is not there within the header timeout.
// Client pools keep unused connections for longer, and a request that crosses the close fails. A spare connection
// therefore gets the idle timeout.
func (s *servedConn) Read(p []byte) (int, error) {
	s.first.Do(func() { close(s.reads) })
	n, err := s.Conn.Read(p)
	if s.silent.Swap(false) && errors.Is(err, os.ErrDeadlineExceeded) && s.spare() {
		_ = s.SetReadDeadline(time.Now().Add(server.IdleTimeout)) // fails only on a closed connection
		return s.Conn.Read(p)
	}
	return n, err
}

// Unwrap serves package socket.
func (s *servedConn) Unwrap() net.Conn { return s.Conn }

// Show implements pki.Shown.
func (s *servedConn) Show(leaf *x509.Certificate) { s.leaf.Store(leaf) }

// OffersHTTP1 reports whether the client of an HTTP/2 connection has offered HTTP/1.1 too, which gRPC's own clients do not.
func (s *servedConn) OffersHTTP1() bool { return s.both.Load() }

// Served returns the certificate; nil before the handshake.
func (s *servedConn) Served() *x509.Certificate { return s.leaf.Load() }

// handshakesPerGC is the number of handshakes between forced collections. Each leaves about 35 KB
// of garbage, which accumulates once many connections have raised the heap target.
const handshakesPerGC = 256

const (
	handshakesPerRound = 4                // for each processor
	handshakeDelay     = 30 * time.Second // longest wait of a handshake for its turn
	handshakeTimeout   = 10 * time.Second // for the handshake after that
)

var errNoTurn = errors.New("too many handshakes are waiting")

// Server is told of handshakes, and decides which connections may stay unused.
type Server interface {
	HandshakeDone(c *tls.Conn)
	// HandshakeFailed follows HandshakeDone if the handshake has ended with an error.
	HandshakeFailed(c *tls.Conn, err error)
	Spare(c *tls.Conn) bool
}

// NewTurnstile returns the queue for the handshakes of clients, which waits while brake returns true.
func NewTurnstile(brake func() bool) *pace.Turnstile {
	return pace.NewTurnstile(handshakesPerRound, brake)
}

// NewTLS returns a listener whose connections are *tls.Conn. Its handshakes end with ctx. conf must have
// GetConfigForClient.
func NewTLS(ctx context.Context, inner net.Listener, conf *tls.Config, clients *pace.Turnstile, s Server, log *slog.Logger) net.Listener {
	refused := &refusals{log: log}
	conf = pacedTLS(inClientOrder(conf), clients, NewTurnstile(nil)) //nolint:contextcheck // each handshake has its own
	return &tlsListener{Listener: inner, conf: conf, spare: s.Spare, handshake: func(c *tls.Conn) {
		err := c.HandshakeContext(ctx) // the server gets the same error, and closes the connection
		s.HandshakeDone(c)
		if err != nil {
			s.HandshakeFailed(c, err)
		}
		refused.note(ctx, c.RemoteAddr(), err)
	}}
}

// inClientOrder gives HTTP/2 to a client that prefers it to HTTP/1.1: a proxy may have gRPC calls to pass on.
func inClientOrder(conf *tls.Config) *tls.Config {
	next := conf.GetConfigForClient
	conf.GetConfigForClient = func(hello *tls.ClientHelloInfo) (*tls.Config, error) {
		chosen, err := next(hello)
		served, ours := hello.Conn.(*servedConn)
		h2 := slices.Index(hello.SupportedProtos, "h2")
		if err != nil || !ours || h2 < 0 || h2 > slices.Index(hello.SupportedProtos, "http/1.1") {
			return chosen, err
		}
		served.both.Store(true)
		chosen = chosen.Clone()
		chosen.NextProtos = []string{"h2"}
		return chosen, nil
	}
	return conf
}

// pacedTLS makes handshakes take turns. A thousand clients that connect at once need a second of processor time, which
// must not delay heartbeats. Peers have a queue of their own, because a restarted node can answer no client without
// them.
func pacedTLS(conf *tls.Config, clients, peers *pace.Turnstile) *tls.Config {
	next := conf.GetConfigForClient
	conf.GetConfigForClient = func(hello *tls.ClientHelloInfo) (*tls.Config, error) {
		turnstile := clients
		if slices.Contains(hello.SupportedProtos, peer.HelloMark) {
			turnstile = peers
		}
		if !turnstile.Pass(hello.Context(), handshakeDelay) {
			return nil, errNoTurn
		}
		_ = hello.Conn.SetDeadline(time.Now().Add(handshakeTimeout)) // net/http clears it after the handshake
		return next(hello)
	}
	return conf
}

// tlsListener runs each TLS handshake on a short-lived goroutine. A handshake needs a deep stack, which
// would otherwise cost the serving goroutine 16 KB for the life of the connection: 80 MB of the 200
// MB that `make verify PART=load` allows for 5,000 connections.
type tlsListener struct {
	net.Listener

	conf      *tls.Config
	handshake func(*tls.Conn)      // performs the handshake
	spare     func(*tls.Conn) bool // see server.Server.Spare
	count     atomic.Uint64        // finished handshakes
}

// Accept implements net.Listener. The server's own Handshake call waits for the running handshake
// and gets its error, and the server's deadline applies to it.
func (l *tlsListener) Accept() (net.Conn, error) {
	c, err := l.Listener.Accept()
	if err != nil {
		return nil, err
	}
	s := &servedConn{Conn: c, reads: make(chan struct{})}
	conn := tls.Server(s, l.conf)
	s.spare = func() bool { return l.spare(conn) }
	go func() { // ends with the handshake, or with the connection
		l.handshake(conn)
		s.silent.Store(true)
		if l.count.Add(1)%handshakesPerGC == 0 {
			runtime.GC()
		}
	}()
	<-s.reads // the handshake has begun, so the server cannot start it
	return conn, nil
}

// refusalInterval is the shortest time between two warnings of refused handshakes.
const refusalInterval = 10 * time.Second

// refusals logs why handshakes fail. Many clients show only a timeout.
type refusals struct {
	log *slog.Logger

	mu      sync.Mutex
	last    time.Time // of a warning
	skipped int       // since then
}

// note takes the result of a handshake.
func (r *refusals) note(ctx context.Context, client net.Addr, err error) {
	if err == nil || ctx.Err() != nil || hasLeft(err) {
		return
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	if time.Since(r.last) < refusalInterval {
		r.skipped++
		return
	}
	r.log.WarnContext(ctx, "a TLS handshake was refused", "client", client.String(), "cause", fmt.Sprintf("%.300s", err), "others_not_logged", r.skipped)
	r.last = time.Now()
	r.skipped = 0
}

// hasLeft reports whether a client has only gone away or kept silent, as a probe of the port does.
func hasLeft(err error) bool {
	if failed, ok := errors.AsType[*net.OpError](err); ok {
		return !dialer.IsAlert(failed)
	}
	return errors.Is(err, io.EOF) || errors.Is(err, io.ErrUnexpectedEOF)
}
