package listener_test

import (
	"crypto/tls"
	"io"
	"net"
	"testing"
	"time"

	"tidal/node/internal/front/listener"
	"tidal/node/internal/raft/peer"
	"tidal/node/kit/dialer"
)

// patience is the time for which a client of these tests waits for the server.
const patience = 150 * time.Millisecond

// waitInVain sends a request, and reads until the connection's deadline.
func waitInVain(conn *net.TCPConn, request string) {
	io.WriteString(conn, request)
	conn.Read(make([]byte, 1))
}

func shakeHandsInVain(config *tls.Config) func(*net.TCPConn) {
	return func(conn *net.TCPConn) {
		config.ServerName = "node"
		tls.Client(conn, config).Handshake()
		conn.Close()
	}
}

func TestOnlyClientsThatMayHaveLostARequestCountAsAbandoned(t *testing.T) {
	t.Parallel()
	const put = "PUT /v1/tables/t/rows/k HTTP/1.1\r\n\r\n"
	for name, test := range map[string]struct {
		client  func(*net.TCPConn)
		wanted  uint64
		dropped uint64
	}{
		"a client closes": {wanted: 1, client: func(c *net.TCPConn) { waitInVain(c, put); c.Close() }},
		"a client resets": {wanted: 1, client: func(c *net.TCPConn) { waitInVain(c, put); c.SetLinger(0); c.Close() }},
		"a TLS client":    {wanted: 1, client: shakeHandsInVain(new(tls.Config))},
		"curl":            {wanted: 1, client: shakeHandsInVain(&tls.Config{NextProtos: []string{"h2", "http/1.1"}})},
		"etcdctl gives up": {wanted: 1, client: func(c *net.TCPConn) {
			c.SetReadDeadline(time.Now().Add(2 * time.Second))
			shakeHandsInVain(&tls.Config{NextProtos: []string{"h2"}})(c)
		}},

		"gRPC leaves early":     {dropped: 1, client: shakeHandsInVain(&tls.Config{NextProtos: []string{"h2"}})},
		"the same in C":         {dropped: 1, client: shakeHandsInVain(&tls.Config{NextProtos: []string{"grpc-exp", "h2"}})},
		"the same in plaintext": {dropped: 1, client: func(c *net.TCPConn) { waitInVain(c, "PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n"); c.Close() }},

		"a client still waits": {client: func(c *net.TCPConn) { waitInVain(c, put) }},
		"a client only ends its sending": {client: func(c *net.TCPConn) {
			io.WriteString(c, put)
			c.CloseWrite()
			waitInVain(c, "")
		}},
		"a probe of the port":       {client: func(c *net.TCPConn) { waitInVain(c, ""); c.Close() }},
		"a health check":            {client: func(c *net.TCPConn) { waitInVain(c, "GET /health HTTP/1.1\r\n\r\n"); c.Close() }},
		"a peer":                    {client: shakeHandsInVain(&tls.Config{NextProtos: []string{"http/1.1", peer.HelloMark}})},
		"a client with other nodes": {client: shakeHandsInVain(dialer.MarkAsLosingNoRequest(new(tls.Config)))},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			socket, err := net.ListenTCP("tcp", &net.TCPAddr{IP: net.IPv4(127, 0, 0, 1)})
			if err != nil {
				t.Fatal(err)
			}
			defer socket.Close()

			conn, err := net.DialTCP("tcp", nil, socket.Addr().(*net.TCPAddr))
			if err != nil {
				t.Fatal(err)
			}
			defer conn.Close()
			conn.SetReadDeadline(time.Now().Add(patience))
			test.client(conn)

			nextIncarnation := listener.NewAbandonCounter(socket)
			accepted, err := nextIncarnation.Accept()
			if err != nil {
				t.Fatal(err)
			}
			defer accepted.Close()
			if abandoned, dropped := nextIncarnation.Counts(); abandoned != test.wanted || dropped != test.dropped {
				t.Errorf("%d connections are abandoned and %d dropped, want %d and %d", abandoned, dropped, test.wanted, test.dropped)
			}
		})
	}
}
