package forward

import (
	"context"
	"errors"
	"time"

	"tidal/node/api"
	"tidal/node/internal/format/wire"
	"tidal/node/internal/raft/peer"
	"tidal/node/internal/rows/kv"
	"tidal/node/internal/sys/answer"
	"tidal/node/internal/sys/quota"
	"tidal/node/internal/sys/trace"
	"tidal/node/kit/looking"
)

// Client forwards row requests to the Server of other nodes. It implements router.Remote.
type Client struct {
	// Ask calls a method of a peer.
	Ask func(ctx context.Context, node string, m wire.Method, payload []byte) ([]byte, error)
}

// Forward sends a request to its table's owner.
func (c Client) Forward(ctx context.Context, node string, req *api.Request) (*api.Response, error) {
	return c.send(ctx, node, wire.MethodForward, req)
}

// Relay sends a request to a node that reaches the owner.
func (c Client) Relay(ctx context.Context, node string, req *api.Request) (*api.Response, error) {
	return c.send(ctx, node, wire.MethodRelay, req)
}

func (c Client) send(ctx context.Context, node string, m wire.Method, req *api.Request) (*api.Response, error) {
	if req.Op.Writes() { // A write must not wait behind a probe, whatever its client has claimed.
		ctx = looking.Unmark(ctx)
	}

	var prefix []byte
	if req.Op == api.OpBatch && req.IfNoneMatch { // a batch travels without conditions, so the method stands for this one
		batch := *req
		batch.IfNoneMatch = false
		prefix = []byte{byte(m)}
		m = wire.MethodImport
		req = &batch
	}
	answered := false
	for {
		resp, memory, err := c.attempt(ctx, node, m, wire.AppendRequest(prefix, req, time.Now()))
		if resp != nil {
			return resp, nil
		}
		answered = answered || memory > 0
		if err == nil {
			err = answer.From(ctx).Await(ctx, memory)
		}
		switch {
		case err == nil: // a write is repeated under its id
		case answered && req.Op.Writes():
			return nil, answer.AfterWrite(err)
		case answered && errors.Is(ctx.Err(), context.DeadlineExceeded): // the owner works, but waits have used up the time
			return nil, &api.Error{
				Code: api.CodeTooMany, Message: "the large answer of node " + node + " did not arrive in time",
				Hint: "retry later, and read large ranges in pages", RetryAfter: time.Second,
			}
		default:
			return nil, err
		}
	}
}

// attempt sends a request once. memory is the size of the owner's answer, or 0 without one. If the request's reservation
// lacks that memory, the answer is dropped, and both other results are nil.
func (c Client) attempt(ctx context.Context, node string, m wire.Method, request []byte) (_ *api.Response, memory int, err error) {
	reply, err := c.Ask(ctx, node, m, request)
	if err != nil {
		return nil, 0, callError(err)
	}
	costs, reply, err := wire.CutAnswerCosts(reply)
	if err != nil {
		return nil, 0, err
	}
	trace.From(ctx).AddRemote(costs.Rows, costs.Times)
	memory, reply, err = wire.CutAnswerRoom(reply)
	if err != nil {
		return nil, 0, err
	}
	memory = max(memory, len(reply))
	switch {
	case wire.IsAnswerPart(reply):
		reply, err = c.fetch(ctx, node, reply, memory)
	case !answer.From(ctx).Try(memory):
		return nil, memory, nil
	}
	if err != nil {
		return nil, memory, err
	}
	resp, err := wire.DecodeResponse(reply)
	return resp, memory, err
}

// callError returns the error of a request whose call has failed.
func callError(err error) error {
	var answered *api.Error
	switch {
	case errors.As(err, &answered):
		return answered
	case errors.Is(err, peer.ErrUnreachable):
		return &api.Error{Code: api.CodeOwnerUnreachable, Message: "the owner cannot be reached: " + err.Error(), RetryAfter: time.Second}
	}
	return &api.Error{Code: api.CodeOutcomeUnknown, Message: "the connection to the owner broke after the request was sent: " + err.Error()}
}

// Rows executes the requests of other nodes. kv.Service implements it.
type Rows interface {
	Serve(ctx context.Context, req *api.Request) (*api.Response, error)
	Relay(ctx context.Context, req *api.Request) (*api.Response, error)
	Answers() *answer.Budget
}

// Server answers the Client of other nodes. It is safe for concurrent use.
type Server struct {
	rows  Rows
	level func() uint64
	large largeAnswers
}

// NewServer returns a server of rows. level returns the cluster's feature level.
func NewServer(rows Rows, level func() uint64) *Server { return &Server{rows: rows, level: level} }

// Answer serves wire.MethodForward, MethodRelay, MethodImport and MethodAnswerPart. The reply holds memory in the
// node's budget until ctx ends.
func (s *Server) Answer(ctx context.Context, m wire.Method, payload []byte) ([]byte, error) {
	if m == wire.MethodAnswerPart {
		return s.large.part(payload)
	}
	imports := m == wire.MethodImport
	if imports && len(payload) > 0 {
		m = wire.Method(payload[0])
		payload = payload[1:]
	}
	req, err := wire.DecodeRequest(payload, time.Now())
	if err != nil {
		return nil, err
	}
	req.IfNoneMatch = req.IfNoneMatch || imports
	serve := s.rows.Serve
	if m == wire.MethodRelay {
		serve = s.rows.Relay
	}
	var reservation *answer.Reservation
	if req.Op != api.OpPoll || !kv.IsNode(req.Principal) { // a node's watches bound their own polls
		reservation = s.rows.Answers().Reserve(quota.Holder{Client: req.Principal, Table: req.Table})
	}
	defer reservation.Release()
	begun := time.Now()
	tr := new(trace.Trace)
	tr.Begin(begun)
	resp, err := serve(trace.With(answer.With(ctx, reservation), tr), req)
	if err != nil {
		return nil, err
	}
	var prefix []byte
	if time.Since(begun) >= toldFrom && req.Op != api.OpPoll && s.level() >= wire.Level4 {
		facts := tr.Facts()
		prefix = wire.AppendAnswerCosts(nil, wire.AnswerCosts{Rows: facts.Rows, Times: facts.Times[:]})
	}
	return s.reply(ctx, prefix, resp, reservation.Detach()), nil
}

// toldFrom is the duration of a request from which the owner tells the entry node what it has cost.
const toldFrom = 100 * time.Millisecond

// reply appends a response to prefix, and releases its memory when the reply has left.
func (s *Server) reply(ctx context.Context, prefix []byte, resp *api.Response, reservation *answer.Reservation) []byte {
	if reservation != nil && s.level() >= wire.Level4 {
		prefix = wire.AppendAnswerRoom(prefix, reservation.Bytes())
	}
	if len(resp.EncodedValue()) > partBytes {
		return wire.AppendAnswerPart(prefix, s.large.keep(wire.SplitResponse(resp), reservation))
	}
	if reservation != nil {
		context.AfterFunc(ctx, reservation.Release)
	}
	return wire.AppendResponse(prefix, resp)
}
