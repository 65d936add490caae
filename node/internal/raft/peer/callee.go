package peer

import (
	"context"
	"errors"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"tidal/node/api"
	"tidal/node/internal/format/wire"
	"tidal/node/internal/sys/process"
	"tidal/node/internal/sys/quota"
)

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
