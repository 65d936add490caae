package peer

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"strings"
	"sync"
	"time"

	"tidal/node/api"
	"tidal/node/internal/format/wire"
)

const (
	firstPause    = 5 * time.Millisecond // between attempts to dial
	maxPause      = time.Second
	backoffFactor = 3
	stableAfter   = time.Second           // a connection that lasts this long resets the backoff
	failFastFor   = 50 * time.Millisecond // calls fail without dialling for this long after a failed attempt
)

// link maintains one outbound connection to a peer.
type link struct {
	t         *Transport
	node      string
	name      string // for the log
	kind      wire.ConnKind
	dialNow   chan struct{} // capacity 1: dial now
	nudge     chan struct{} // capacity 1: send a heartbeat now
	alignBeat chan struct{} // capacity 1: send a heartbeat if the next is due soon
	renew     chan struct{} // capacity 1: replace the current connection
	unreached chan struct{} // capacity 1: search for the peer; nil on the links for calls
	mu        struct {
		sync.Mutex
		configured string             // address from SetPeers
		address    string             // address to dial: the configured one, or a search result
		abort      context.CancelFunc // cancels the dial in progress; nil if there is none
		newest     api.Incarnation    // newest incarnation seen on any connection
		cur        *caller
		cancel     context.CancelCauseFunc // of run; nil before start
		failed     error                   // error of the last dial; nil after a success
		dialledAt  time.Time               // end of the last dial
		settled    chan struct{}           // closed when the current or next dial ends
		retired    error                   // reason why the link was closed permanently
	}
}

func newLink(t *Transport, node, name string, kind wire.ConnKind, address string) *link {
	l := &link{
		t: t, node: node, name: name, kind: kind, dialNow: make(chan struct{}, 1), renew: make(chan struct{}, 1),
		nudge: make(chan struct{}, 1), alignBeat: make(chan struct{}, 1),
	}
	if kind == wire.ConnRaft {
		l.unreached = make(chan struct{}, 1)
	}
	l.mu.configured = address
	l.mu.address = address
	l.mu.settled = make(chan struct{})
	return l
}

// start returns the link's main function, or nil if the link is already started or retired.
func (l *link) start(parent context.Context) func() {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.mu.cancel != nil || l.mu.retired != nil {
		return nil
	}
	// Only retire cancels the link. Otherwise pending calls would return a context.Canceled that did
	// not come from their caller.
	ctx, cancel := context.WithCancelCause(context.WithoutCancel(parent))
	l.mu.cancel = cancel
	return func() {
		defer cancel(nil)
		l.run(ctx)
	}
}

// retire ends the link for good.
func (l *link) retire(why error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.mu.retired != nil {
		return
	}
	l.mu.retired = why
	if l.mu.cancel != nil {
		l.mu.cancel(why)
	}
	l.settleLocked(why)
}

// configure sets the address from SetPeers. The link moves only if that address changed.
func (l *link) configure(address string) {
	l.mu.Lock()
	changed := l.mu.configured != address
	l.mu.configured = address
	l.mu.Unlock()
	if changed {
		l.move(address)
	}
}

// move changes the address to dial. It ends a connection to another address, and an
// attempt under way.
func (l *link) move(address string) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.mu.cur != nil && l.mu.address != address {
		l.mu.cur.close(errMoved)
	}
	l.mu.address = address
	if l.mu.abort != nil {
		l.mu.abort()
	}
	signal(l.dialNow)
}

// address returns the address to dial.
func (l *link) address() string {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.mu.address
}

// seen records a handshake with the peer, and dials at once unless that incarnation is connected.
func (l *link) seen(inc api.Incarnation) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.mu.newest = inc
	if l.mu.cur != nil {
		if l.mu.cur.remote.Incarnation == inc {
			return
		}
		l.mu.cur.close(errOlder)
	}
	signal(l.dialNow)
}

// current returns the connection, or nil.
func (l *link) current() *caller {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.mu.cur
}

// dialError returns the error of the last dial, or nil while connected.
func (l *link) dialError() error {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.mu.cur != nil {
		return nil
	}
	return l.mu.failed
}

// ready returns the connection. Without one, it waits for one dial, unless a dial has just failed.
func (l *link) ready(ctx context.Context) (*caller, error) {
	l.mu.Lock()
	cur := l.mu.cur
	failed := l.mu.failed
	settled := l.mu.settled
	recent := failed != nil && time.Since(l.mu.dialledAt) < failFastFor
	gone := l.mu.retired
	l.mu.Unlock()
	switch {
	case cur != nil:
		return cur, nil
	case gone != nil:
		return nil, gone
	case recent:
		return nil, failed
	}
	signal(l.dialNow)
	select {
	case <-settled:
	case <-ctx.Done():
		return nil, ctx.Err()
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	switch {
	case l.mu.cur != nil:
		return l.mu.cur, nil
	case l.mu.failed != nil:
		return nil, l.mu.failed
	}
	return nil, errClosedByPeer // connected, and closed again meanwhile
}

// settleLocked records the result of a dial and wakes its waiters.
func (l *link) settleLocked(err error) {
	l.mu.failed = err
	l.mu.dialledAt = time.Now()
	close(l.mu.settled)
	l.mu.settled = make(chan struct{})
}

// run dials, serves the connection, and dials again, until ctx ends.
func (l *link) run(ctx context.Context) {
	var (
		lost   *disconnect
		pause  time.Duration // backoff after a failed dial
		brief  time.Duration // backoff after repeated short-lived connections
		logged string

		departing sync.WaitGroup // connections that were replaced
	)
	defer departing.Wait()
	if l.unreached != nil {
		departing.Go(func() { l.search(ctx) })
	}
	for ctx.Err() == nil {
		c, err := l.dial(ctx)
		l.reportDown(ctx, lost, err)
		if err != nil {
			if kind := withoutDigits(err); kind != logged && ctx.Err() == nil {
				logged = kind
				l.t.o.Log.WarnContext(ctx, "cannot connect to peer", "peer", l.node, "connection", l.name, "error", err.Error())
			}
			pause = l.backOff(ctx, pause)
			continue
		}
		logged = ""
		pause = 0
		since := time.Now()
		c, err = l.serveWithRenewals(ctx, c, &departing)
		lost = &disconnect{inc: c.remote.Incarnation, err: err}
		switch {
		case time.Since(since) >= stableAfter:
			brief = 0
		case brief == 0:
			brief = firstPause
		default:
			brief = l.backOff(ctx, brief)
		}
	}
	// Report a removed peer as down. A stopping node needs no report.
	if l.kind == wire.ConnRaft && lost != nil && !lost.reported && errors.Is(context.Cause(ctx), errRemoved) {
		l.t.o.Handler.Down(l.node, lost.inc, errRemoved)
	}
}

// withoutDigits returns an error's text without digits, so that repeats of a failure compare equal
// despite different source ports.
func withoutDigits(err error) string {
	return strings.Map(func(r rune) rune {
		if r >= '0' && r <= '9' {
			return -1
		}
		return r
	}, err.Error())
}

// dial makes one attempt and settles it. The attempt starts again if the link moves
// meanwhile.
func (l *link) dial(ctx context.Context) (*caller, error) {
	late := time.AfterFunc(searchAfter, func() { signal(l.unreached) })
	defer late.Stop()
	for {
		attempt, abort := context.WithCancel(ctx)
		l.mu.Lock()
		l.mu.abort = abort
		address := l.mu.address
		l.mu.Unlock()
		s, err := l.t.dial(attempt, address, l.node, l.kind)
		c, err := l.settle(s, err, attempt.Err() != nil && ctx.Err() == nil)
		abort()
		if !errors.Is(err, errMoved) {
			return c, err
		}
	}
}

// settle records the result of a dial. The error is errMoved after an abort.
func (l *link) settle(s *session, err error, aborted bool) (*caller, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.mu.abort = nil
	switch {
	case l.mu.retired != nil:
		err = l.mu.retired
	case aborted:
		err = errMoved
	case err != nil:
	case s.nonMember:
		err = errNonMember
	case l.mu.newest != s.remote.Incarnation:
		err = errOlder
	}
	if err != nil {
		if s != nil {
			s.close(err)
		}
		if !aborted {
			signal(l.unreached)
			l.settleLocked(err)
		}
		return nil, err
	}
	l.mu.cur = newCaller(s)
	l.settleLocked(nil)
	select {
	case <-l.dialNow: // this connection satisfies the request
	default:
	}
	return l.mu.cur, nil
}

// serve runs a connection until it ends, and returns why.
func (l *link) serve(ctx context.Context, c *caller) error {
	level := slog.LevelDebug // the raft connection's log line covers the call connection
	if l.kind == wire.ConnRaft {
		level = slog.LevelInfo
	}
	l.t.o.Log.Log(ctx, level, "connected to peer",
		"peer", l.node, "connection", l.name, "peer_incarnation", c.remote.Incarnation.String())
	p := timing{silence: dialSilence, pings: true}
	read := c.receive
	if l.kind == wire.ConnRaft {
		l.t.o.Handler.Up(c.remote)
		if report := l.t.o.RoundTrip; report != nil {
			c.trips.report = func(took time.Duration) { report(l.node, took) }
		}
		p.beat = l.beat()
		p.interval = l.t.o.Interval
		p.nudge = l.nudge
		p.alignBeat = l.alignBeat
		p.alignOthers = l.t.alignBeats
		read = func(kind wire.FrameKind, _ []byte) error { return unexpected(kind) }
	}
	untrack := l.t.trackOutbound(c.session)
	err := c.run(ctx, p, read)
	untrack()
	l.mu.Lock()
	if l.mu.cur == c {
		l.mu.cur = nil
	}
	l.mu.Unlock()
	c.fail(err)
	if ctx.Err() == nil && !errors.Is(err, errRenewed) {
		l.t.o.Log.InfoContext(ctx, "connection to peer ended",
			"peer", l.node, "connection", l.name, "peer_incarnation", c.remote.Incarnation.String(), "error", err.Error())
	}
	return err
}

// beat returns the heartbeat generator for one connection.
func (l *link) beat() func() []byte {
	full := true
	var seq uint64
	return func() []byte {
		hb := l.t.o.Beat(l.node, full)
		if hb == nil {
			return nil
		}
		full = false
		seq++
		hb.Seq = seq
		return wire.AppendHeartbeat(nil, hb)
	}
}

// disconnect describes a lost connection.
type disconnect struct {
	inc      api.Incarnation
	err      error
	reported bool
	refused  bool
}

// reportDown calls Handler.Down for a lost raft connection, given the result of redialling.
func (l *link) reportDown(ctx context.Context, lost *disconnect, redial error) {
	if l.kind != wire.ConnRaft || lost == nil || ctx.Err() != nil {
		return
	}
	refused := errors.Is(redial, ErrRefused)
	if lost.reported && (lost.refused || !refused) {
		return
	}
	lost.reported = true
	lost.refused = refused || redial == nil
	why := lost.err
	if redial != nil {
		why = fmt.Errorf("%w; dialled again: %w", lost.err, redial)
	}
	l.t.o.Handler.Down(l.node, lost.inc, why)
}

// backOff waits for a jittered pause or a request to dial, and returns the next pause.
func (l *link) backOff(ctx context.Context, pause time.Duration) time.Duration {
	pause = max(pause, firstPause)
	half := pause / 2
	timer := time.NewTimer(half + rand.N(half)) //nolint:gosec // jitter needs no secure randomness
	defer timer.Stop()
	select {
	case <-timer.C:
		return min(backoffFactor*pause, maxPause)
	case <-l.dialNow:
		return 0
	case <-ctx.Done():
		return 0
	}
}

// roundTrips times the pings of a session. Pongs carry no number, and come in the order of the pings.
type roundTrips struct {
	report func(time.Duration) // nil: nothing is timed

	mu   sync.Mutex
	sent []time.Time // a session ends after a few pings without a pong
}

func (r *roundTrips) ping() {
	if r.report == nil {
		return
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	r.sent = append(r.sent, time.Now())
}

func (r *roundTrips) pong() {
	r.mu.Lock()
	defer r.mu.Unlock()
	if len(r.sent) > 0 {
		r.report(time.Since(r.sent[0]))
		r.sent = r.sent[1:]
	}
}
