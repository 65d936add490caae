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
	// missedAfter is the delay of a heartbeat after which a connection counts as lost.
	missedAfter = time.Second
	// answerGap is the pause that a healthy node may make within a large answer.
	answerGap = 2 * time.Second
	// silencePoll is the interval at which a request without a sign of life looks at the probes.
	silencePoll = 100 * time.Millisecond
)

// guard ends an attempt that gets no sign of life from its node, so that the call can try another.
type guard struct {
	c        *Client
	address  string
	cancel   context.CancelCauseFunc
	movable  bool          // the request is safe to repeat
	grace    time.Duration // the delay that a heartbeat may have
	uploads  bool          // the request has a large body
	transfer transfer

	mu       sync.Mutex
	timer    *time.Timer
	ended    bool
	harmless bool          // the request is a probe, or has no connection yet, so a repeat costs nothing
	paused   bool          // the caller is not reading
	sign     time.Time     // of the last sign of life, or the start
	interval time.Duration // of the promised heartbeats; 0: none
	limit    time.Duration // of any silence; 0: none
	apart    time.Time     // since which the node says that it is cut off
}

// guard returns the context of an attempt. The guard must be ended.
func (c *Client) guard(ctx context.Context, address string, q *call, beats bool) (context.Context, *guard) {
	g := &guard{c: c, address: address, movable: q.idempotent && !c.o.Once, grace: missedAfter << min(q.silences/2, 3), sign: time.Now(), limit: q.headerTimeout}
	g.harmless = true
	g.uploads = len(q.body) >= largeUpload
	g.transfer = transfer{ctx: ctx, began: g.sign}
	if beats {
		g.interval = wire.HeartbeatEvery
	}
	ctx, g.cancel = context.WithCancelCause(ctx)
	g.mu.Lock()
	defer g.mu.Unlock()
	g.timer = time.AfterFunc(min(chooser.ProbeGap, cmp.Or(g.limit, chooser.ProbeGap)), g.check)
	return ctx, g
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
	g.harmless = isProbe
	g.transfer.advance()
}

func (g *guard) uploaded() {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.sign = time.Now()
	g.transfer.advance()
}

func (g *guard) heartbeat(_ int, h textproto.MIMEHeader) error {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.sign = time.Now()
	g.interval = wire.HeartbeatEvery
	switch {
	case h.Get(wire.HeaderKeepAlive) != wire.KeepAliveApart:
		g.apart = time.Time{}
		// Buffers on the way hide how much of a body has arrived. But a node ends an upload that
		// stalls, so its heartbeats can stand for progress until it has the whole body.
		if g.uploads && h.Get(wire.HeaderKeepAlive) != wire.KeepAliveReceived {
			g.transfer.advance()
		}
	case g.apart.IsZero():
		g.apart = g.sign
		g.timer.Reset(0)
	}
	return nil
}

// body returns the body of a response, in which a gap may be up to interval. Its Close ends the guard.
func (g *guard) body(resp *http.Response, interval time.Duration) io.ReadCloser {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.paused = true
	g.apart = time.Time{}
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
	succeeded bool // the text of a refusal is no progress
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
	g.sign = time.Now()
}

func (g *guard) check() {
	g.mu.Lock()
	defer g.mu.Unlock()
	quiet := time.Since(g.sign)
	next := max(g.interval+chooser.ProbeGap-quiet, silencePoll)
	if !g.apart.IsZero() || g.harmless {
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
	case g.movable && g.mustLeave(quiet):
		g.cancel(&timeoutError{time.Since(cmp.Or(g.apart, g.sign))})
	default:
		g.timer.Reset(next)
	}
}

// mustLeave reports whether the attempt has failed, and another may work. While no node can serve, a request stays where it
// is: it may yet learn its outcome there.
func (g *guard) mustLeave(quiet time.Duration) bool {
	if !g.apart.IsZero() {
		return g.c.nodes.Inquire(g.address, g.apart.Add(-chooser.ProbeGap), true).Alternative
	}
	if g.harmless && quiet >= chooser.ProbeGap {
		e := g.c.nodes.Inquire(g.address, g.sign, true)
		return e.Alternative && quiet >= g.grace/2+e.Slack
	}
	if quiet < g.interval+chooser.ProbeGap {
		return false
	}
	e := g.c.nodes.Inquire(g.address, g.sign, g.interval > 0)
	if !e.Alternative {
		return false
	}
	missed := g.interval > 0 && quiet >= g.interval+g.grace+e.Slack
	if g.interval > 0 && g.transfer.isSlow.Load() && !missed {
		return false // the transfer itself may delay the probes
	}
	return e.Failed || (missed && g.c.retries.take())
}
