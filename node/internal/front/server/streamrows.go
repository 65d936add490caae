package server

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"runtime/debug"
	"time"

	"tidal/node/api"
	"tidal/node/internal/format/apierr"
	"tidal/node/internal/format/wire"
	"tidal/node/internal/rows/kv"
	"tidal/node/internal/rows/traffic"
	"tidal/node/internal/sys/answer"
	"tidal/node/internal/sys/quota"
)

// rowCall is one request for a row on a stream, and its answer.
type rowCall struct {
	st          *stream
	start       time.Time
	event       Event
	held        kv.Body             // of the request
	reservation *answer.Reservation // of the reply; nil unless that may be large

	table  string
	record *traffic.Request // nil until its table is known
}

// answer serves a call and replies to it. A call that is malformed ends the stream.
func (st *stream) answer(ctx context.Context, c *streamCall) {
	a := rowCall{st: st, start: time.Now(), event: Event{Route: rowPath, Status: http.StatusOK}, record: c.record, held: c.body}
	st.s.begin()
	defer func() {
		st.s.end()
		st.done()
	}()
	payload, err := a.serve(ctx, &c.Call)
	a.event.Took = time.Since(a.start) // before reply, which may also write other calls' replies
	var refusal *api.Error
	switch {
	case errors.Is(err, wire.ErrMalformed):
		st.s.o.Log.DebugContext(ctx, "a client's call is malformed", "client", st.principal.Name, "error", err.Error())
		st.close()
	case err != nil && ctx.Err() != nil && api.CodeOf(err) == "":
		// The client disconnected or the node is stopping. Close the stream without an error reply, which
		// would keep the client from retrying on another node.
		a.event.Status = statusClientLeft
		a.event.Cut = cancelledByNode(ctx)
		st.close()
	default:
		refusal = a.refusal(ctx, err)
		if a.event.Status >= http.StatusInternalServerError && st.s.isApart() {
			st.goAway() // before the reply, so that a client of any release retries on a new connection
		}
		a.record.Sent(len(payload))
		a.event.Cut = st.reply(c.ID, payload, refusal, a.reservation) != nil && cancelledByNode(ctx)
	}
	a.record.End(refusal)
	if lacksRights(a.event.Code) {
		st.s.o.Audit(&Audit{
			Client: st.principal.Name, Role: st.principal.Role, Address: st.address, Request: a.event.Method + " " + a.event.Route,
			Table: validTable(a.table), Code: a.event.Code, tls: st.tls,
		})
	}
	a.held.Release()
	a.reservation.Release()
	st.s.observeRow(a.event)
}

// reply queues the reply to a call, and takes over the room of its reservation. It fails only on a closed stream.
func (st *stream) reply(id uint64, payload []byte, e *api.Error, reservation *answer.Reservation) error {
	b := make([]byte, wire.FrameHeader, wire.FrameHeader+16+len(payload))
	b = wire.AppendReply(b, wire.Reply{ID: id, Payload: payload, Err: e})
	reservation.Rest()
	return st.push(wire.FinishFrame(b, wire.FrameReply), reservation.Detach())
}

// refusal converts err for the client and records it in the event. It returns nil for nil.
func (a *rowCall) refusal(ctx context.Context, err error) *api.Error {
	if err == nil {
		return nil
	}
	e := api.AsError(err)
	kind := api.KindOf(e.Code)
	if kind.Code == api.CodeInternal && !errors.Is(err, e) {
		a.st.s.o.Log.ErrorContext(ctx, "a request failed", "route", rowPath, "method", a.event.Method, "error", err)
	}
	a.event.Status = kind.Status
	a.event.Code = e.Code
	a.event.Limited = e.Limited
	return e
}

// serve executes the call and returns the payload of its reply.
func (a *rowCall) serve(ctx context.Context, c *wire.Call) (payload []byte, err error) {
	defer func() {
		if failure := recover(); failure != nil {
			a.st.s.o.Log.ErrorContext(ctx, "a handler panicked", "route", rowPath, "method", a.event.Method,
				"panic", fmt.Sprint(failure), "stack", string(debug.Stack()))
			err = api.AsError(errPanic)
		}
	}()
	if c.Method != wire.ClientRow {
		return nil, apierr.BadRequest("this release knows no calls of kind %d on a client's stream", c.Method)
	}
	q, err := wire.DecodeClientRequest(c.Payload)
	if err != nil {
		return nil, err
	}
	a.table = q.Table
	if a.record == nil {
		a.record = a.st.track(q.Table, len(c.Payload))
	}
	ctx = a.record.Into(ctx)
	if err = a.admit(q); err != nil {
		return nil, err
	}
	if a.held == (kv.Body{}) { // a small call
		if a.held, err = a.st.receive(ctx, a.st.arrival(q.Table, len(q.Value), c.Timeout)); err != nil {
			return nil, err
		}
	}
	a.held.Arrived(ctx, len(q.Value))
	req := &q.Request
	if req.Op == api.OpBatch {
		if err = a.parseBatch(ctx, req); err != nil {
			return nil, err
		}
	}
	if c.Timeout > 0 {
		req.Deadline = a.start.Add(c.Timeout)
	}
	if !req.Op.Writes() {
		a.reservation = a.st.s.o.Rows.Answers().Reserve(quota.Holder{Client: req.Principal, Table: req.Table})
		ctx = answer.With(ctx, a.reservation)
	}
	resp, err := a.st.s.o.Rows.Do(ctx, req, q.Idem)
	if err != nil {
		return nil, err
	}
	switch {
	case req.Op == api.OpBatch:
	case req.Op.Writes():
		a.event.Status = http.StatusNoContent
	case !resp.Found:
		a.event.Status = http.StatusNotFound
		a.event.Code = api.CodeRowNotFound
	}
	return wire.AppendClientResponse(nil, &wire.ClientResponse{Response: *resp, Position: committedPosition(req, resp)}), nil
}

// callEvent returns the route and method of an operation over HTTP, under which the metrics count its calls. It reports
// whether a stream has the operation.
func callEvent(op api.Op) (event Event, offered bool) {
	event.Route = rowPath
	switch op {
	case api.OpGet:
		event.Method = http.MethodGet
	case api.OpHead:
		event.Method = http.MethodHead
	case api.OpPut:
		event.Method = http.MethodPut
	case api.OpDelete:
		event.Method = http.MethodDelete
	case api.OpBatch:
		event.Method = http.MethodPost
		event.Route = rowsPath
	default:
		return event, false
	}
	return event, true
}

// admit checks what belongs to the stream.
func (a *rowCall) admit(q *wire.ClientRequest) error {
	event, offered := callEvent(q.Op)
	a.event.Method = event.Method
	a.event.Route = event.Route
	switch {
	case !offered:
		return apierr.BadRequest("a stream has no operation %s", q.Op)
	case q.Op == api.OpBatch && q.IfNoneMatch: // that would be an import
		return apierr.BadRequest("a batch takes no conditions")
	}
	if end := a.st.expires; !end.IsZero() && a.start.After(end) {
		return errExpired()
	}
	q.Principal = a.st.principal
	return nil
}

// parseBatch replaces the lines in a batch's value by their changes.
func (a *rowCall) parseBatch(ctx context.Context, req *api.Request) (err error) {
	lines := req.Value
	req.Value = nil
	if err = a.st.s.o.Rows.Check(req); err != nil {
		return err
	}
	if err = a.held.Grow(ctx, api.ParseBytes(lines)); err != nil {
		return err
	}
	return a.held.Decode(ctx, func() (failed error) {
		req.Changes, failed = api.ParseChanges(lines, 1)
		return failed
	})
}
