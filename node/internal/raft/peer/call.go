package peer

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"tidal/node/api"
	"tidal/node/internal/format/wire"
	"tidal/node/kit/progress"
)

// States of a call. The writer moves a queued call to sent, or the caller moves it to dropped.
const (
	callQueued = iota
	callSent
	callDropped
)

// call is one call that waits for its reply.
type call struct {
	ctx   context.Context //nolint:containedctx // the caller's, which is told of progress while the call is pending
	state atomic.Int32
	done  chan outcome // capacity 1
}

type outcome struct {
	payload []byte
	err     error
}

// markSent marks the call as sent. It returns false if the call was dropped.
func (c *call) markSent() bool { return c.state.CompareAndSwap(callQueued, callSent) }

// abandon drops the call if it is still queued. It returns ErrUnreachable if the call was never
// sent, and ErrBroken otherwise.
func (c *call) abandon(node string, cause error) error {
	kind := ErrBroken
	if c.state.CompareAndSwap(callQueued, callDropped) || c.state.Load() == callDropped {
		kind = ErrUnreachable
	}
	return fmt.Errorf("%w: node %s: %w", kind, node, cause)
}

// caller is the dialling side of a call connection.
type caller struct {
	*session
	calls struct {
		sync.Mutex
		last    uint64
		pending map[uint64]*call
		closed  bool
		closing bool // close the connection after its last call
	}
}

func newCaller(s *session) *caller {
	c := &caller{session: s}
	c.calls.pending = make(map[uint64]*call)
	s.tap.onSlowFrame = c.noteProgress
	return c
}

// noteProgress tells the pending calls that a large reply is arriving: it is their own, or theirs
// waits behind it.
func (c *caller) noteProgress() {
	c.calls.Lock()
	defer c.calls.Unlock()
	for _, req := range c.calls.pending {
		progress.Note(req.ctx)
	}
}

// do sends a call and waits for its reply.
func (c *caller) do(ctx context.Context, method wire.Method, payload []byte) ([]byte, error) {
	node := c.remote.Incarnation.Node
	req := &call{ctx: ctx, done: make(chan outcome, 1)}
	id, ok := c.add(req)
	if !ok {
		return nil, req.abandon(node, c.cause())
	}
	defer c.remove(id)
	frame := appendCall(ctx, id, method, payload)
	if err := c.send(ctx, item{kind: wire.FrameCall, payload: frame, call: req, control: !method.ForClient()}); err != nil {
		return nil, req.abandon(node, err)
	}
	select {
	case o := <-req.done:
		return o.payload, o.err
	case <-ctx.Done():
	}
	select {
	case o := <-req.done: // the reply raced with the cancellation
		return o.payload, o.err
	default:
		return nil, req.abandon(node, ctx.Err())
	}
}

// appendCall encodes a call with the remaining time of ctx as its timeout.
func appendCall(ctx context.Context, id uint64, method wire.Method, payload []byte) []byte {
	req := wire.Call{ID: id, Method: method, Payload: payload}
	if deadline, ok := progress.Deadline(ctx); ok {
		req.Timeout = max(time.Until(deadline), 1)
	}
	return wire.AppendCall(make([]byte, 0, len(payload)+16), req)
}

func (c *caller) add(req *call) (uint64, bool) {
	c.calls.Lock()
	defer c.calls.Unlock()
	if c.calls.closed {
		return 0, false
	}
	c.calls.last++
	c.calls.pending[c.calls.last] = req
	return c.calls.last, true
}

func (c *caller) remove(id uint64) {
	c.calls.Lock()
	defer c.calls.Unlock()
	delete(c.calls.pending, id)
	c.closeIfIdleLocked()
}

// closeWhenIdle closes a replaced connection after its last pending call.
func (c *caller) closeWhenIdle() {
	close(c.replaced)
	c.calls.Lock()
	defer c.calls.Unlock()
	c.calls.closing = true
	c.closeIfIdleLocked()
}

func (c *caller) closeIfIdleLocked() {
	if c.calls.closing && len(c.calls.pending) == 0 && c.remote.Kind == wire.ConnCall {
		c.close(errRenewed)
	}
}

// receive delivers a reply frame to its pending call.
func (c *caller) receive(kind wire.FrameKind, payload []byte) error {
	if kind != wire.FrameReply {
		return unexpected(kind)
	}
	reply, err := wire.DecodeReply(payload)
	if err != nil {
		return err
	}
	c.calls.Lock()
	req := c.calls.pending[reply.ID]
	delete(c.calls.pending, reply.ID)
	c.calls.Unlock()
	if req == nil {
		return nil // the call was abandoned
	}
	o := outcome{payload: reply.Payload}
	if reply.Err != nil {
		o = outcome{err: reply.Err}
	}
	req.done <- o
	return nil
}

// fail ends every pending call. It is called when the session has ended.
func (c *caller) fail(cause error) {
	c.calls.Lock()
	defer c.calls.Unlock()
	c.calls.closed = true
	for id, req := range c.calls.pending {
		req.done <- outcome{err: req.abandon(c.remote.Incarnation.Node, cause)}
		delete(c.calls.pending, id)
	}
}

// FailureText says why a call to a node has failed, in words that a client may see.
func FailureText(err error) string {
	switch e, ok := errors.AsType[*api.Error](err); {
	case ok:
		return e.Message
	case errors.Is(err, ErrUnreachable):
		return "it cannot be reached"
	}
	return "it did not answer in time"
}
