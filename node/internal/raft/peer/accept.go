package peer

import (
	"bytes"
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net/http"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"tidal/node/api"
	"tidal/node/internal/format/wire"
	"tidal/node/internal/sys/process"
	"tidal/node/internal/sys/quota"
)

// ServeHTTP upgrades a connection to the peer protocol and serves it until it closes.
func (t *Transport) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	if r.Method != http.MethodGet || !strings.EqualFold(r.Header.Get("Upgrade"), Upgrade) {
		w.Header().Set("Upgrade", Upgrade)
		w.Header().Set("Connection", "Upgrade")
		http.Error(w, "this path is for the nodes of the cluster, and requires an upgrade to the protocol "+Upgrade, http.StatusUpgradeRequired)
		return
	}
	// Check this first, so that clients without a certificate cannot use up the handshake slots.
	if t.o.Names != nil && (r.TLS == nil || len(r.TLS.PeerCertificates) == 0) {
		http.Error(w, "this path is for the nodes of the cluster, and requires a certificate", http.StatusForbidden)
		return
	}
	if why := t.beginInbound(); why != nil {
		w.Header().Set("Retry-After", "1")
		http.Error(w, why.Error(), http.StatusServiceUnavailable)
		return
	}
	defer t.inbound.Done()
	ctx := r.Context()
	s, err := t.accept(w, r)
	t.handshakes.Add(-1)
	if err != nil {
		level := slog.LevelDebug
		if t.shouldWarn(err) {
			level = slog.LevelWarn
		}
		t.o.Log.Log(ctx, level, "refused a peer's connection", "remote", r.RemoteAddr, "error", err.Error())
		return
	}
	defer t.untrack(s)
	t.serve(ctx, s)
}

// shouldWarn rate-limits the warnings for each refusal reason. A refused peer redials several
// times a second.
func (t *Transport) shouldWarn(err error) bool {
	reason := withoutDigits(err)
	now := time.Now()
	t.mu.Lock()
	defer t.mu.Unlock()
	if last, logged := t.mu.refused[reason]; logged && now.Sub(last) < refusalLogInterval {
		return false
	}
	if len(t.mu.refused) >= maxLoggedRefusals { // the text comes partly from the remote's hello
		clear(t.mu.refused)
	}
	t.mu.refused[reason] = now
	return true
}

// beginInbound reserves a handshake slot and makes Run wait for the connection.
func (t *Transport) beginInbound() error {
	t.mu.Lock()
	defer t.mu.Unlock()
	switch {
	case t.mu.stopped:
		return errStopped
	case t.mu.fenced != nil:
		return errFenced
	}
	if t.handshakes.Load() >= maxHandshakes {
		return fmt.Errorf("%d peer handshakes are in progress: try again", maxHandshakes)
	}
	t.handshakes.Add(1)
	t.inbound.Add(1)
	return nil
}

// track registers an inbound session, so that stop closes it.
func (t *Transport) track(s *session) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.mu.accepted[s] = ""
	switch {
	case t.mu.stopped:
		s.close(errStopped)
	case t.mu.fenced != nil:
		s.close(errFenced)
	}
}

func (t *Transport) untrack(s *session) {
	s.close(errClosedByPeer)
	t.mu.Lock()
	defer t.mu.Unlock()
	delete(t.mu.accepted, s)
}

// accept hijacks the connection and performs the handshake.
func (t *Transport) accept(w http.ResponseWriter, r *http.Request) (*session, error) {
	conn, rw, err := http.NewResponseController(w).Hijack()
	if err != nil {
		return nil, err
	}
	// Keep the bytes that net/http has already buffered.
	ahead, err := rw.Peek(rw.Reader.Buffered())
	if err != nil {
		_ = conn.Close()
		return nil, err
	}
	s := newSession(conn, io.MultiReader(bytes.NewReader(bytes.Clone(ahead)), conn), t.started)
	if served, ok := rawConn(conn).(interface{ Served() *x509.Certificate }); ok {
		s.own = served.Served()
	}
	s.setTLS(r.TLS)
	t.track(s)
	if err := t.acceptHandshake(s, r.TLS); err != nil {
		t.untrack(s)
		return nil, err
	}
	return s, nil
}

// acceptHandshake is the accepting side of the handshake.
func (t *Transport) acceptHandshake(s *session, state *tls.ConnectionState) error {
	if err := s.conn.SetDeadline(time.Now().Add(handshakeTimeout)); err != nil {
		return err
	}
	const switching = "HTTP/1.1 101 Switching Protocols\r\nConnection: Upgrade\r\nUpgrade: " + Upgrade + "\r\n\r\n"
	if _, err := io.WriteString(s.conn, switching); err != nil {
		return err
	}
	var refusal *api.Error
	var local wire.Hello
	switch err := s.readHello(); {
	case err == nil && s.remote.Kind >= wire.ConnRaft && s.remote.Kind <= wire.ConnSnapshot:
		local = t.hello(s.remote.Kind)
		refusal = t.checkHello(&local, &s.remote, state, "")
	case err == nil:
		local = t.hello(wire.ConnCall)
		refusal = refuse(fmt.Errorf("this release does not support a connection of kind %d", s.remote.Kind))
	case errors.Is(err, wire.ErrMalformed):
		local = t.hello(wire.ConnCall)
		refusal = refuse(fmt.Errorf("the hello: %w", err))
	default:
		return err
	}
	t.reportRefusal(&s.remote, refusal)
	if _, err := s.conn.Write(frameVerdict(frameHello(nil, &local), refusal)); err != nil {
		return err
	}
	if refusal != nil {
		return refusal
	}
	if err := s.readVerdict(); err != nil {
		t.fenceIfWrongDisk(err)
		return err
	}
	return t.establish(s, &local)
}

// serve runs an inbound session until it ends and its calls have returned.
func (t *Transport) serve(ctx context.Context, s *session) {
	from := s.remote.Incarnation
	t.o.Log.DebugContext(ctx, "accepted peer", "peer", from.Node, "connection", s.remote.Kind.String(), "peer_incarnation", from.String())
	p := timing{silence: acceptSilence}
	var err error
	switch s.remote.Kind {
	case wire.ConnRaft:
		t.o.Handler.Up(s.remote)
		err = s.run(ctx, p, t.receiveRaft(from))
	case wire.ConnSnapshot:
		err = t.serveSnapshot(ctx, s)
	case wire.ConnCall:
		c := callee{session: s, handler: t.o.Handler, meter: t.o.Meter, log: t.o.Log}
		cctx, cancel := context.WithCancelCause(ctx)
		err = s.run(ctx, p, func(kind wire.FrameKind, payload []byte) error { return c.receive(cctx, kind, payload) })
		cancel(err)
		c.wg.Wait()
	}
	level := slog.LevelDebug // the dialling side logs disconnects
	if errors.Is(err, wire.ErrMalformed) {
		level = slog.LevelWarn // the sender cannot know that its frame was malformed
	}
	t.o.Log.Log(ctx, level, "accepted peer's connection ended",
		"peer", from.Node, "connection", s.remote.Kind.String(), "peer_incarnation", from.String(), "error", err.Error())
}

// receiveRaft returns the frame handler of a raft connection.
func (t *Transport) receiveRaft(from api.Incarnation) func(wire.FrameKind, []byte) error {
	return func(kind wire.FrameKind, payload []byte) error {
		if kind == wire.FrameRaft {
			t.o.Handler.Raft(from, payload)
			return nil
		}
		if kind != wire.FrameHeartbeat {
			return unexpected(kind)
		}
		hb, err := wire.DecodeHeartbeat(payload)
		if err != nil {
			return err
		}
		t.o.Handler.Heartbeat(from, hb)
		return nil
	}
}

// callee is the accepting side of a call connection.
type callee struct {
	*session
	handler  Handler
	log      *slog.Logger
	meter    *quota.Meter
	inFlight atomic.Int64
	wg       sync.WaitGroup
}

// receive dispatches a call frame to a goroutine. ctx ends with the connection.
func (c *callee) receive(ctx context.Context, kind wire.FrameKind, payload []byte) error {
	if kind != wire.FrameCall {
		return unexpected(kind)
	}
	req, err := wire.DecodeCall(payload)
	if err != nil {
		return err
	}
	if n := c.inFlight.Load(); n >= maxCalls+controlCalls || (n >= maxCalls && req.Method.ForClient()) {
		c.meter.Refused(quota.Admission)
		busy := &api.Error{
			Code:       api.CodeTooMany,
			Message:    "too many calls from this node are in progress",
			RetryAfter: time.Second,
		}
		// If the queue is full too, the peer is not reading, and the error closes the connection.
		return c.queue.push(item{kind: wire.FrameReply, payload: wire.AppendReply(nil, wire.Reply{ID: req.ID, Err: busy})})
	}
	c.inFlight.Add(1)
	c.wg.Go(func() {
		defer c.inFlight.Add(-1)
		process.GrowStack()
		c.serve(ctx, req)
	})
	return nil
}

// serve answers a call. The handler's context ends at the call's timeout, or else once the reply is queued.
func (c *callee) serve(ctx context.Context, req wire.Call) {
	limited, cancel := callContext(ctx, req.Timeout)
	defer cancel()
	reply, answered := c.answer(limited, req)
	if answered {
		// send fails only on a closed connection, where the call has already failed.
		_ = c.send(ctx, item{kind: wire.FrameReply, payload: wire.AppendReply(nil, reply), control: !req.Method.ForClient()})
	}
}

func callContext(ctx context.Context, timeout time.Duration) (context.Context, context.CancelFunc) {
	if timeout > 0 {
		return context.WithTimeout(ctx, timeout)
	}
	return context.WithCancel(ctx)
}

// answer runs the handler. It returns false if the handler was cancelled.
// No reply is sent then: the caller's own deadline has passed, and gives the better error.
func (c *callee) answer(ctx context.Context, req wire.Call) (wire.Reply, bool) {
	payload, err := c.handler.Call(ctx, c.remote, req.Method, req.Payload)
	if err == nil {
		err = checkSize(payload)
	}
	if err == nil {
		return wire.Reply{ID: req.ID, Payload: payload}, true
	}
	var e *api.Error
	switch {
	case errors.As(err, &e):
	case ctx.Err() != nil:
		return wire.Reply{}, false
	default:
		c.log.ErrorContext(ctx, "answering a call failed",
			"peer", c.remote.Incarnation.Node, "method", int(req.Method), "error", err.Error())
		e = api.AsError(err)
	}
	return wire.Reply{ID: req.ID, Err: e}, true
}
