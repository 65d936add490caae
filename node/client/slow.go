package client

import (
	"context"
	"sync/atomic"
	"time"

	"tidal/node/kit/progress"
)

// slowAfter is the duration of a call at which Options.Slow is notified.
const slowAfter = 3 * time.Second

// watchSlow notifies Options.Slow if the call q is still running after slowAfter. The caller must
// call trying before each attempt, with the endpoint and the last error response, so that the
// notification can give a reason. It must call stop when q has ended.
func (c *Client) watchSlow(ctx context.Context, q call) (_ context.Context, trying func(endpoint string, refusal error), stop func()) {
	if c.o.Slow == nil || q.timeout > 0 {
		return ctx, func(string, error) {}, func() {}
	}
	var reason atomic.Pointer[string]
	reason.Store(new("no endpoint has answered yet"))
	ctx = progress.Observe(ctx, func() { reason.Store(new("the network is slow, but the request is making progress")) })
	done := make(chan struct{})
	timer := time.AfterFunc(slowAfter, func() {
		defer close(done)
		c.slow.Do(func() { c.o.Slow(*reason.Load()) })
	})
	trying = func(endpoint string, refusal error) {
		text := endpoint + " has not answered yet"
		if refusal != nil {
			text = refusal.Error()
		}
		reason.Store(&text)
	}
	return ctx, trying, func() {
		if !timer.Stop() {
			<-done
		}
	}
}
