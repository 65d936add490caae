package listener

import (
	"bytes"
	"net"
	"sync/atomic"
	"time"

	"tidal/node/internal/raft/peer"
	"tidal/node/internal/sys/socket"
	"tidal/node/kit/dialer"
)

// shortestPatience is the time for which a client must have waited before its leaving counts. A client such as netcat
// closes its sending side at once, and still waits for the answer.
const shortestPatience = 50 * time.Millisecond

// patienceOfFailedGRPC is the wait from which a client of gRPC counts as failed: etcdctl gives up after 2 s, and begins to
// count a little before it connects.
//
// A shorter wait proves nothing. Such a client dials all its endpoints, sends its calls to one that answers, and closes the
// others when it exits. A client with one endpoint and a short deadline sends the same hello, and closes in the same way.
// The hello names no client, so the other nodes cannot tell either whether they have served it.
const patienceOfFailedGRPC = 1800 * time.Millisecond

// AbandonCounter is a listener that counts the connections which their clients have given up in the listen backlog.
// While a node restarts, no process accepts, so only the next incarnation can see that those clients have failed.
type AbandonCounter struct {
	net.Listener

	began     time.Time
	abandoned atomic.Uint64
	dropped   atomic.Uint64
	// backlogIsOver is set at the first connection that is newer than this listener. Only Accept uses it.
	backlogIsOver bool
}

// NewAbandonCounter wraps a listener whose socket an earlier process may have left with waiting connections.
func NewAbandonCounter(inner net.Listener) *AbandonCounter {
	return &AbandonCounter{Listener: inner, began: time.Now()}
}

// Accept implements net.Listener. Only one goroutine may call it.
func (l *AbandonCounter) Accept() (net.Conn, error) {
	conn, err := l.Listener.Accept()
	if err != nil || l.backlogIsOver {
		return conn, err
	}

	waiting := socket.WaitingOf(conn)
	l.backlogIsOver = waiting.Age < time.Since(l.began)

	gaveUp := waiting.HasLeft && waiting.Patience >= shortestPatience
	if !gaveUp || !mayHaveLostRequest(waiting.FirstBytes) {
		return conn, nil
	}

	if isGRPC(waiting.FirstBytes) && waiting.Patience < patienceOfFailedGRPC {
		l.dropped.Add(1)
	} else {
		l.abandoned.Add(1)
	}
	return conn, nil
}

// Counts returns the connections so far whose clients have failed, and those of which that is unknown.
func (l *AbandonCounter) Counts() (abandoned, dropped uint64) {
	return l.abandoned.Load(), l.dropped.Load()
}

// isGRPC reports whether a connection that begins with these bytes is one of gRPC. Such a client offers no HTTP/1.
func isGRPC(firstBytes []byte) bool {
	const (
		prefaceOfHTTP2 = "PRI * HTTP/2"
		// These are lists of ALPN protocols in a TLS hello, with their lengths. The second is that of gRPC's library in C.
		onlyHTTP2    = "\x00\x03\x02h2"
		gRPCAndHTTP2 = "\x00\x0c\x08grpc-exp\x02h2"
	)

	offersOnlyGRPC := bytes.Contains(firstBytes, []byte(onlyHTTP2)) || bytes.Contains(firstBytes, []byte(gRPCAndHTTP2))
	return offersOnlyGRPC || bytes.HasPrefix(firstBytes, []byte(prefaceOfHTTP2))
}

// mayHaveLostRequest reports whether a connection that begins with these bytes may have been meant for a row request.
// Under TLS, a node cannot tell an application from a health check, so both count.
func mayHaveLostRequest(firstBytes []byte) bool {
	const tlsHandshakeRecord = 0x16

	isProbeOfPort := len(firstBytes) == 0
	if isProbeOfPort {
		return false
	}

	if firstBytes[0] == tlsHandshakeRecord {
		isPeer := bytes.Contains(firstBytes, []byte(peer.HelloMark))
		losesNoRequest := bytes.Contains(firstBytes, []byte(dialer.LosesNoRequestMark))
		return !isPeer && !losesNoRequest
	}

	// The target of HTTP/2's preface is a star.
	_, target, _ := bytes.Cut(firstBytes, []byte(" "))
	for _, prefix := range []string{"/v1/tables/", "/v1/stream", "/v1/proxy/", "/v3", "* HTTP/2"} {
		if bytes.HasPrefix(target, []byte(prefix)) {
			return true
		}
	}
	return false
}
