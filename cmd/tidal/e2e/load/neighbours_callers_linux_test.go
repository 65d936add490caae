package load_test

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"regexp"
	"strings"
	"sync"
	"testing"
	"time"

	"tidal/cmd/tidal/e2e/harness/rig"
	"tidal/node/api"
)

type callerPhase string

const (
	readingPhase callerPhase = "reading"
	unreadPhase  callerPhase = "unread"

	refusalPause = 250 * time.Millisecond
)

// overloadRefusal matches the refusals for overload and the timeouts, on all protocols.
var overloadRefusal = regexp.MustCompile(`(?i)too.many.requests|timed out|Service Unavailable|no-owner|owner-unreachable|stale-owner|outcome-unknown|behind`)

// noisyCalls is the requests of one phase, and what became of them.
type noisyCalls struct {
	k         costlyCase
	phase     callerPhase
	transport *http.Transport
	took      time.Duration
	unnamed   error // why `tidal clients` has not named the noisy client

	mu                        sync.Mutex
	succeeded, refused, broke int
	illegal                   error // the last refusal that overload does not explain
}

// call runs the callers for a time, and those that read until one has succeeded. version is that of the loaded table.
func (h *neighbourhood) call(t *testing.T, k costlyCase, version api.Version, phase callerPhase, length time.Duration) *noisyCalls {
	t.Helper()
	calls := &noisyCalls{k: k, phase: phase, transport: h.callerTransport(k.protocol, phase)}
	ctx, cancel := context.WithCancel(t.Context())
	var running sync.WaitGroup
	defer running.Wait()
	defer cancel()
	crowd, dismiss := context.WithCancel(ctx)
	defer dismiss()
	start := make(chan struct{}) // so that handshakes do not spread the first requests
	for i := range noisyCallers {
		address := h.c.Nodes[i%len(h.c.Nodes)].Listen
		r := k.requests[i/len(h.c.Nodes)%len(k.requests)]
		r.path = strings.Replace(r.path, loadedVersion, version.String(), 1)
		conn, err := dialCaller(ctx, calls.transport, address, k.protocol)
		if err != nil {
			close(start)
			t.Fatal(err)
		}
		running.Go(func() {
			<-start
			if i == 0 {
				calls.run(ctx, conn, address, r)
			} else {
				calls.run(crowd, conn, address, r)
			}
		})
	}
	close(start)
	begun := time.Now()
	over := time.After(length)
	if phase == readingPhase {
		calls.unnamed = h.awaitCulprit(t, begun)
	}
	<-over
	succeeded := func() error {
		if h.allRunning() && calls.lacksSuccess() {
			return errors.New("no success")
		}
		return nil
	}
	if rig.Poll(crowdPatience, succeeded) != nil {
		// A request that needs most of its time limit may never end among the others.
		t.Logf("no request has succeeded within %v: one caller goes on alone", crowdPatience)
		dismiss()
		_ = rig.Poll(phasePatience, succeeded) // violations reports a lack of success
	}
	calls.took = time.Since(begun)
	return calls
}

// callerTransport has small buffers for sending, so that 256 large requests do not keep this process from the
// neighbour. Those for receiving are small if answers stay unread, so that these remain in the node.
func (h *neighbourhood) callerTransport(p protocol, phase callerPhase) *http.Transport {
	const small, large = 64 << 10, 1 << 20
	receive := large
	if phase == unreadPhase {
		receive = small
	}
	tr := &http.Transport{
		TLSClientConfig: h.noisy.Clone(), DisableCompression: true,
		Protocols: new(http.Protocols), HTTP2: &http.HTTP2Config{MaxReceiveBufferPerStream: receive},
	}
	tr.TLSClientConfig.NextProtos = nil
	tr.Protocols.SetHTTP1(p != overGRPC)
	tr.Protocols.SetHTTP2(p == overGRPC)
	tr.DialContext = func(ctx context.Context, network, address string) (net.Conn, error) {
		conn, err := new(net.Dialer).DialContext(ctx, network, address)
		if err != nil {
			return nil, err
		}
		tcp := conn.(*net.TCPConn)
		// Without lingering, the end of a phase also discards what is not sent yet.
		return tcp, errors.Join(tcp.SetWriteBuffer(small), tcp.SetReadBuffer(receive), tcp.SetLinger(0))
	}
	return tr
}

// run is one caller. It begins with conn, and connects again whenever a connection has ended.
func (c *noisyCalls) run(ctx context.Context, conn *callerConn, address string, r encodedRequest) {
	c.use(ctx, conn, r)
	for pauseUnlessDone(ctx, refusalPause) {
		next, err := dialCaller(ctx, c.transport, address, r.protocol)
		if err == nil {
			c.use(ctx, next, r)
		}
	}
}

// use repeats a request until the connection or the phase ends.
func (c *noisyCalls) use(ctx context.Context, conn *callerConn, r encodedRequest) {
	defer conn.close()
	stop := context.AfterFunc(ctx, conn.close)
	defer stop()
	for range c.k.streams {
		_, err := conn.send(ctx, r)
		_, refused := errors.AsType[refusedError](err)
		if err != nil && !refused {
			break // the next request reports it
		}
		c.count(err, refused)
	}
	if c.k.streams > 0 && c.k.op == api.OpPoll {
		defer func() { <-ctx.Done() }() // the streams stay open
	}
	for {
		body, err := conn.send(ctx, r)
		if err == nil && c.phase == readingPhase {
			err = c.discard(body)
		}
		if ctx.Err() != nil {
			return
		}
		_, refused := errors.AsType[refusedError](err)
		c.count(err, refused)
		switch {
		case refused:
			pauseUnlessDone(ctx, refusalPause)
		case err != nil:
			return
		case c.phase == unreadPhase:
			<-ctx.Done()
			return
		case c.k.op == api.OpPoll: // the watch still occupies the connection
			return
		}
	}
}

// discard reads an answer, or as much of a watch as the case expects.
func (c *noisyCalls) discard(body io.Reader) error {
	if c.k.op == api.OpPoll {
		_, err := io.CopyN(io.Discard, body, int64(c.k.least))
		return err
	}
	size, err := io.Copy(io.Discard, body)
	if err == nil && size < int64(c.k.least) {
		return refusedError(fmt.Sprintf("the answer has %d bytes, want at least %d", size, c.k.least))
	}
	return err
}

func (c *noisyCalls) count(err error, refused bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	switch {
	case err == nil:
		c.succeeded++
	case !refused:
		c.broke++
	case overloadRefusal.MatchString(err.Error()), c.k.repeated != "" && strings.Contains(err.Error(), c.k.repeated):
		c.refused++
	default:
		c.illegal = err
	}
}

// lacksSuccess reports whether the phase has yet to show if its request is legal.
func (c *noisyCalls) lacksSuccess() bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.phase == readingPhase && c.succeeded == 0 && c.illegal == nil
}

func (c *noisyCalls) violations() []string {
	switch {
	case c.illegal != nil:
		return []string{fmt.Sprintf("the request is refused: %q", c.illegal)}
	case c.lacksSuccess():
		return []string{"no request succeeded"}
	case c.unnamed != nil:
		return []string{c.unnamed.Error()}
	}
	return nil
}

func (c *noisyCalls) String() string {
	return fmt.Sprintf("%4.1f s: %d succeeded, %d refused, %d broke off", c.took.Seconds(), c.succeeded, c.refused, c.broke)
}
