package client

import (
	"cmp"
	"context"
	"errors"
	"io"
	"net/http"
	"net/textproto"
	"sync"
	"time"

	"tidal/node/client/internal/chooser"
	"tidal/node/internal/format/wire"
)

const (
	// missedAfter is the delay of a heartbeat after which its connection counts as lost.
	missedAfter = time.Second
	// answerGap is the pause that a healthy node may make within a large answer.
	answerGap = 2 * time.Second
	// silencePoll is the interval at which a request to a silent node checks the results of the
	// probes.
	silencePoll = 100 * time.Millisecond
)

// guard ends an attempt that gets no sign of life from its node, so that the call can try another.
type guard struct {
	c          *Client
	address    string
	cancel     context.CancelCauseFunc
	repeatable bool          // the request is safe to repeat
	grace      time.Duration // the delay that a heartbeat may have
	uploads    bool          // the request has a large body
	transfer   transfer

	mu           sync.Mutex
	timer        *time.Timer
	ended        bool
	repeatIsFree bool          // the request is a probe, or has no connection yet, so a repeat costs nothing
	paused       bool          // the caller is not reading
	lastHeard    time.Time     // when the node last gave a sign of life, or the attempt began
	interval     time.Duration // the interval of the node's heartbeats, or 0 if it sends none
	limit        time.Duration // the longest silence allowed, or 0 for no limit
	cutOffSince  time.Time     // since when the node reports that it is cut off from its peers
}

// guard starts to watch an attempt, and returns the context under which the attempt must run. The
// caller must end the guard.
func (c *Client) guard(ctx context.Context, address string, q *call, beats bool) (context.Context, *guard) {
	g := &guard{
		c:          c,
		address:    address,
		repeatable: q.idempotent && !c.o.Once,
		grace:      graceFor(q.silences),
		lastHeard:  time.Now(),
		limit:      q.headerTimeout,
	}
	g.repeatIsFree = true
	g.uploads = len(q.body) >= largeUpload
	g.transfer = transfer{ctx: ctx, began: g.lastHeard}
	if beats {
		g.interval = wire.HeartbeatEvery
	}
	ctx, g.cancel = context.WithCancelCause(ctx)
	g.mu.Lock()
	defer g.mu.Unlock()
	firstCheck := chooser.ProbeGap
	if g.limit != 0 {
		firstCheck = min(firstCheck, g.limit)
	}
	g.timer = time.AfterFunc(firstCheck, g.check)
	return ctx, g
}

// graceFor returns how late a heartbeat may be: 1 s, doubled after every second unanswered attempt,
// up to 8 s.
func graceFor(unansweredAttempts int) time.Duration {
	return missedAfter << min(unansweredAttempts/2, 3)
}

func (g *guard) end() {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.ended = true
	g.timer.Stop()
	g.cancel(nil)
}

func (g *guard) connected(isProbe bool) {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.repeatIsFree = isProbe
	g.transfer.advance()
}

func (g *guard) uploaded() {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.lastHeard = time.Now()
	g.transfer.advance()
}

func (g *guard) heartbeat(_ int, h textproto.MIMEHeader) error {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.lastHeard = time.Now()
	g.interval = wire.HeartbeatEvery
	switch {
	case h.Get(wire.HeaderKeepAlive) != wire.KeepAliveApart:
		g.cutOffSince = time.Time{}
		// The client cannot see how much of the body has arrived, because of the buffers on the
		// way. But a node aborts an upload that stalls, so each heartbeat counts as progress until
		// the node has the whole body.
		if g.uploads && h.Get(wire.HeaderKeepAlive) != wire.KeepAliveReceived {
			g.transfer.advance()
		}
	case g.cutOffSince.IsZero():
		g.cutOffSince = g.lastHeard
		g.timer.Reset(0)
	}
	return nil
}

// body wraps the body of a response, so that the guard also watches its reads. interval is the
// longest pause that a healthy node makes within the body. Closing the result ends the guard.
func (g *guard) body(resp *http.Response, interval time.Duration) io.ReadCloser {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.paused = true
	g.cutOffSince = time.Time{}
	g.limit = 0
	g.interval = 0
	if resp.Header.Get(wire.HeaderKeepAlive) == wire.KeepAliveWanted {
		g.interval = interval
	}
	succeeded := resp.StatusCode < http.StatusBadRequest
	if !succeeded {
		g.transfer.fail()
	}
	return guardedBody{ReadCloser: resp.Body, g: g, succeeded: succeeded}
}

type guardedBody struct {
	io.ReadCloser

	g         *guard
	succeeded bool // false for an error response, whose body does not count as progress
}

func (b guardedBody) Read(p []byte) (int, error) {
	b.g.pause(false)
	defer b.g.pause(true)
	n, err := b.ReadCloser.Read(p)
	switch {
	case err == nil && b.succeeded:
		b.g.transfer.advance()
	case err != nil && !errors.Is(err, io.EOF):
		b.g.transfer.fail()
	}
	return n, err
}

func (b guardedBody) Close() error {
	defer b.g.end()
	return b.ReadCloser.Close()
}

func (g *guard) pause(paused bool) {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.paused = paused
	g.lastHeard = time.Now()
}

func (g *guard) check() {
	g.mu.Lock()
	defer g.mu.Unlock()
	quiet := time.Since(g.lastHeard)
	next := max(g.interval+chooser.ProbeGap-quiet, silencePoll)
	if !g.cutOffSince.IsZero() || g.repeatIsFree {
		next = silencePoll
	}
	if g.limit > 0 {
		next = min(next, g.limit-quiet)
	}
	switch {
	case g.ended:
	case g.paused:
		g.timer.Reset(chooser.ProbeGap)
	case g.limit > 0 && quiet >= g.limit:
		g.cancel(&timeoutError{g.limit})
	case g.repeatable && g.mustLeave(quiet):
		g.cancel(&timeoutError{time.Since(cmp.Or(g.cutOffSince, g.lastHeard))})
	default:
		g.timer.Reset(next)
	}
}

// mustLeave reports whether to abandon the attempt, because its node has failed and a probe has
// just found a node that can serve. Without such a node the request keeps waiting, since it may
// still learn its outcome.
func (g *guard) mustLeave(quiet time.Duration) bool {
	if !g.cutOffSince.IsZero() {
		return g.c.nodes.Inquire(g.address, g.cutOffSince.Add(-chooser.ProbeGap), true).Alternative
	}
	if g.repeatIsFree && quiet >= chooser.ProbeGap {
		e := g.c.nodes.Inquire(g.address, g.lastHeard, true)
		return e.Alternative && quiet >= g.grace/2+e.Slack
	}
	if quiet < g.interval+chooser.ProbeGap {
		return false
	}
	e := g.c.nodes.Inquire(g.address, g.lastHeard, g.interval > 0)
	if !e.Alternative {
		return false
	}
	missed := g.interval > 0 && quiet >= g.interval+g.grace+e.Slack
	if g.interval > 0 && g.transfer.isSlow.Load() && !missed {
		return false // the transfer itself may delay the probes
	}
	return e.Failed || (missed && g.c.retries.take())
}
