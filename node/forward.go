package node

import (
	"context"
	"errors"
	"fmt"
	"time"

	"tidal/node/api"
	"tidal/node/internal/cluster"
	"tidal/node/internal/peer"
	"tidal/node/internal/wire"
)

// remote forwards row requests to other nodes, where answerForwarded serves them.
type remote struct{ peers *cluster.Peers }

// Forward implements router.Remote.
func (r remote) Forward(ctx context.Context, node string, req *api.Request) (*api.Response, error) {
	return r.ask(ctx, node, wire.MethodForward, req)
}

// Relay implements router.Remote.
func (r remote) Relay(ctx context.Context, node string, req *api.Request) (*api.Response, error) {
	return r.ask(ctx, node, wire.MethodRelay, req)
}

func (r remote) ask(ctx context.Context, node string, m wire.Method, req *api.Request) (*api.Response, error) {
	var prefix []byte
	if req.Op == api.OpBatch && req.IfNoneMatch { // a batch travels without conditions, so the method stands for this one
		batch := *req
		batch.IfNoneMatch = false
		m, prefix, req = wire.MethodImport, []byte{byte(m)}, &batch
	}
	b, err := r.peers.Ask(ctx, node, m, wire.AppendRequest(prefix, req, time.Now()))
	if err == nil {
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

// answerForwarded serves a row request that another node has forwarded or relayed.
func (r rows) answerForwarded(ctx context.Context, m wire.Method, payload []byte) ([]byte, error) {
	imports := m == wire.MethodImport
	if imports && len(payload) > 0 {
		m, payload = wire.Method(payload[0]), payload[1:]
	}
	req, err := wire.DecodeRequest(payload, time.Now())
	if err != nil {
		return nil, err
	}
	req.IfNoneMatch = req.IfNoneMatch || imports
	if err = checkRole(req); err != nil {
		return nil, err
	}
	serve := r.router.Serve
	if m == wire.MethodRelay {
		serve = r.router.Relay
	}
	defer r.observeLatency(time.Now())
	resp, err := serve(ctx, req)
	if err != nil {
		return nil, err
	}
	return wire.AppendResponse(nil, resp), nil
}

// checkRole checks the role of a forwarded request's client again.
func checkRole(req *api.Request) error {
	need := api.RoleReader
	if req.Op.Writes() {
		need = api.RoleWriter
	}
	if req.Principal.Role >= need {
		return nil
	}
	return &api.Error{
		Code:    api.CodeForbidden,
		Message: fmt.Sprintf("%s has the role %s: this needs the role %s", req.Principal.Name, req.Principal.Role, need),
	}
}
