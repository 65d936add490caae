package listener

import (
	"crypto/tls"
	"errors"
	"io"
	"net"
	"testing"
	"testing/synctest"
	"time"

	"tidal/node/internal/raft/peer"
	"tidal/node/internal/sys/pace"
)

func TestTLSListenerCompletesHandshakeBeforeServing(t *testing.T) {
	here, there := net.Pipe()
	shook := make(chan error, 1)
	l := &tlsListener{Listener: &once{conn: there}, conf: &tls.Config{MinVersion: tls.VersionTLS13}, handshake: func(c *tls.Conn) {
		shook <- c.HandshakeContext(t.Context())
	}}
	c, err := l.Accept()
	if err != nil {
		t.Fatal(err)
	}
	if _, ok := c.(*tls.Conn); !ok {
		t.Errorf("net/http would not know that a %T is of TLS", c)
	}
	if err := here.Close(); err != nil {
		t.Fatal(err)
	}
	if err := <-shook; err == nil {
		t.Error("the handshake succeeded without a client")
	}
	if _, err := l.Accept(); err == nil {
		t.Error("a listener that is closed accepted")
	}
}

func TestOnlySilentSpareConnectionOutlivesHeaderTimeout(t *testing.T) {
	for _, c := range []struct {
		spare, drips bool
		want         time.Duration
	}{{true, false, 130 * time.Second}, {true, true, 10 * time.Second}, {false, false, 10 * time.Second}} {
		synctest.Test(t, func(t *testing.T) {
			here, there := net.Pipe()
			l := &tlsListener{Listener: &once{conn: there}, spare: func(*tls.Conn) bool { return c.spare }, handshake: func(c *tls.Conn) {
				_, _ = c.NetConn().Read(make([]byte, 1))
			}}
			conn, err := l.Accept()
			if err != nil {
				t.Fatal(err)
			}
			_, _ = here.Write([]byte{22})
			synctest.Wait()
			if c.drips {
				go func() { _, _ = here.Write([]byte{23}) }()
			}
			begun := time.Now()
			_ = conn.SetReadDeadline(begun.Add(10 * time.Second))
			secure, _ := conn.(*tls.Conn)
			if _, err = io.ReadAll(secure.NetConn()); time.Since(begun) != c.want {
				t.Errorf("%+v: %v after %v", c, err, time.Since(begun))
			}
		})
	}
}

// A peer gets its turn while the clients' queue does not move.
func TestPeerHandshakesOvertakeQueuedClients(t *testing.T) {
	errTurn := errors.New("it had its turn")
	for protocol, want := range map[string]error{peer.HelloMark: errTurn, "http/1.1": errNoTurn} {
		synctest.Test(t, func(t *testing.T) {
			here, there := net.Pipe()
			conf := &tls.Config{GetConfigForClient: func(*tls.ClientHelloInfo) (*tls.Config, error) { return nil, errTurn }}
			client := tls.Client(here, &tls.Config{ServerName: "a", NextProtos: []string{protocol}})
			go func() { _ = client.HandshakeContext(t.Context()) }()
			server := tls.Server(there, pacedTLS(conf, pace.NewTurnstile(0, nil), pace.NewTurnstile(1, nil)))
			if err := server.HandshakeContext(t.Context()); !errors.Is(err, want) {
				t.Errorf("%s: %v", protocol, err)
			}
		})
	}
}

// once is a listener that accepts one connection.
type once struct {
	net.Listener

	conn net.Conn
}

func (o *once) Accept() (net.Conn, error) {
	c := o.conn
	o.conn = nil
	if c == nil {
		return nil, net.ErrClosed
	}
	return c, nil
}
