package forward

import (
	"context"
	"errors"
	"time"

	"tidal/node/api"
	"tidal/node/internal/peer"
	"tidal/node/internal/wire"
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
	var prefix []byte
	if req.Op == api.OpBatch && req.IfNoneMatch { // a batch travels without conditions, so the method stands for this one
		batch := *req
		batch.IfNoneMatch = false
		m, prefix, req = wire.MethodImport, []byte{byte(m)}, &batch
	}
	b, err := c.Ask(ctx, node, m, wire.AppendRequest(prefix, req, time.Now()))
	if err == nil {
		if b, err = c.whole(ctx, node, b); err != nil {
			return nil, &api.Error{Code: api.CodeOutcomeUnknown, Message: "a part of the owner's answer did not arrive: " + err.Error()}
		}
		return wire.DecodeResponse(b)
	}
	var answered *api.Error
	switch {
	case errors.As(err, &answered):
		return nil, answered
	case errors.Is(err, peer.ErrUnreachable):
		return nil, &api.Error{Code: api.CodeOwnerUnreachable, Message: "the owner cannot be reached: " + err.Error(), RetryAfter: time.Second}
	}
	return nil, &api.Error{Code: api.CodeOutcomeUnknown, Message: "the connection to the owner broke after the request was sent: " + err.Error()}
}

// Rows executes the requests of other nodes. kv.Service implements it.
type Rows interface {
	Serve(ctx context.Context, req *api.Request) (*api.Response, error)
	Relay(ctx context.Context, req *api.Request) (*api.Response, error)
}

// Server answers the Client of other nodes. It is safe for concurrent use.
type Server struct {
	rows  Rows
	large largeAnswers
}

// NewServer returns a server of rows.
func NewServer(rows Rows) *Server { return &Server{rows: rows} }

// Answer serves wire.MethodForward, MethodRelay, MethodImport and MethodAnswerPart.
func (s *Server) Answer(ctx context.Context, m wire.Method, payload []byte) ([]byte, error) {
	if m == wire.MethodAnswerPart {
		return s.large.part(payload)
	}
	imports := m == wire.MethodImport
	if imports && len(payload) > 0 {
		m, payload = wire.Method(payload[0]), payload[1:]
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
	resp, err := serve(ctx, req)
	if err != nil {
		return nil, err
	}
	b := wire.AppendResponse(nil, resp)
	if len(b) > partBytes {
		return s.large.keep(b)
	}
	return b, nil
}
