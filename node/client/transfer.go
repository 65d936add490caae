package client

import (
	"context"
	"io"
	"sync/atomic"
	"time"

	"tidal/node/kit/progress"
)

// largeUpload is the size from which a request's body may take long on a slow link.
const largeUpload = 16 << 10

// limitCall returns the context that limits the time of a whole call. The limit is the client's
// timeout or the parameter needed, whichever is longer. A timeout that the caller has set in
// Options.Timeout is a fixed deadline. Any other timeout starts again whenever a slow transfer
// advances.
func (c *Client) limitCall(ctx context.Context, needed time.Duration) (context.Context, context.CancelFunc) {
	if c.hasFixedTimeout && needed <= c.o.Timeout {
		return context.WithTimeout(ctx, c.o.Timeout)
	}
	return progress.WithTimeout(ctx, max(c.o.Timeout, needed))
}

// transfer reports the progress of one attempt to the time limits of its caller.
type transfer struct {
	ctx    context.Context //nolint:containedctx // a transfer lasts for one attempt, and its readers get no context
	began  time.Time
	isSlow atomic.Bool // it has reported progress
}

func (t *transfer) advance() {
	if time.Since(t.began) >= progress.SlowAfter {
		t.isSlow.Store(true)
		progress.Note(t.ctx)
	}
}

// fail reports that the progress so far was in vain.
func (t *transfer) fail() {
	if t.isSlow.Swap(false) {
		progress.NoteLoss(t.ctx)
	}
}

// uploadBody wraps a large request body, and counts each read from it as a sign that the node is
// alive. Behind a reverse proxy there is no other such sign.
type uploadBody struct {
	io.ReadCloser

	g *guard
}

func (b uploadBody) Read(p []byte) (int, error) {
	b.g.uploaded()
	return b.ReadCloser.Read(p)
}
