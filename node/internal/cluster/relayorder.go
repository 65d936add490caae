package cluster

import (
	"context"
	"errors"

	"tidal/node/api"
	"tidal/node/internal/format/apierr"
	"tidal/node/internal/format/wire"
	"tidal/node/internal/raft/peer"
)

// CallAroundBrokenLink is Net.Call, but sends an operator's order through a third node if the link to
// its target is broken. Otherwise a drain that is safe would succeed or fail depending on the endpoint.
func (ps *Peers) CallAroundBrokenLink(ctx context.Context, node string, method wire.Method, payload []byte) ([]byte, error) {
	if via := ps.detour(node); via != "" && method == wire.MethodNode {
		return ps.o.Net.Call(ctx, via, wire.MethodRelayOrder, append(wire.AppendString(nil, node), payload...))
	}
	return ps.o.Net.Call(ctx, node, method, payload)
}

// answerRelayOrder answers wire.MethodRelayOrder. It takes no further detour, so orders cannot circle.
func (ps *Peers) answerRelayOrder(ctx context.Context, payload []byte) ([]byte, error) {
	r := wire.NewReader(payload)
	node := r.String("target node", len(payload))
	if err := r.Err(); err != nil {
		return nil, err
	}
	answer, err := ps.o.Net.Call(ctx, node, wire.MethodNode, r.Rest())
	switch {
	case err == nil || api.CodeOf(err) != "":
		return answer, err
	case errors.Is(err, peer.ErrUnreachable):
		return nil, apierr.NotReady("node %s cannot be reached through node %s: nothing was done", node, ps.o.Node)
	}
	return nil, &api.Error{Code: api.CodeOutcomeUnknown, Message: "node " + node + " was sent the order through node " + ps.o.Node + " and did not answer"}
}
