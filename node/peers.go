package node

import (
	"context"
	"errors"

	"tidal/node/api"
	"tidal/node/internal/cluster"
	"tidal/node/internal/format/apierr"
	"tidal/node/internal/format/raftwire"
	"tidal/node/internal/format/wire"
	"tidal/node/internal/ops/compare"
	"tidal/node/internal/ops/orders"
	"tidal/node/internal/ops/scale"
	"tidal/node/internal/raft/peer"
	"tidal/node/internal/raft/rafthost"
	"tidal/node/internal/rows/forward"
	"tidal/node/internal/rows/router"
)

// sender implements rafthost.Sender. It may drop messages: raft sends them again.
type sender func(node string, batch []byte)

func (s sender) Send(node string, batch []byte) { s(node, batch) }

// peerHandler dispatches messages from peers. It implements peer.Handler.
type peerHandler struct {
	cluster *cluster.Cluster
	host    *rafthost.Host
	scale   *scale.Controller
	nodes   *orders.Nodes
	checker *compare.Checker
	rows    *forward.Server
}

func (h *peerHandler) Raft(from api.Incarnation, frame []byte) {
	h.cluster.Roster.NotePass(from, raftwire.RaftPass(frame))
	h.host.Deliver(from.Node, from.Start, frame)
}

func (h *peerHandler) Heartbeat(from api.Incarnation, hb *wire.Heartbeat) {
	h.cluster.Heartbeat(from, hb)
}

func (h *peerHandler) Up(remote wire.Hello) { h.cluster.Up(remote) }

func (h *peerHandler) Down(node string, inc api.Incarnation, why error) {
	h.cluster.Down(node, inc, errors.Is(why, peer.ErrRefused), why)
}

func (h *peerHandler) Call(ctx context.Context, from wire.Hello, m wire.Method, payload []byte) ([]byte, error) {
	switch m {
	case wire.MethodNode, wire.MethodDigest, wire.MethodForward, wire.MethodRelay, wire.MethodImport, wire.MethodAnswerPart, wire.MethodUsage:
	default:
		return h.cluster.Call(ctx, from, m, payload)
	}
	if from.ClusterID.IsZero() {
		return nil, apierr.Forbidden("node %s does not belong to the cluster", from.Incarnation.Node)
	}
	switch m {
	case wire.MethodNode:
		return h.nodes.Answer(ctx, payload)
	case wire.MethodDigest:
		return h.checker.Answer(ctx, payload)
	case wire.MethodUsage:
		return h.scale.AnswerUsage()
	default:
		return h.rows.Answer(ctx, m, payload)
	}
}

// routes gives the router the owners of the tables.
type routes struct {
	*cluster.Metadata

	peers *cluster.Peers
}

// Find implements router.Directory.
func (r routes) Find(name string) (router.Route, bool) {
	route, ok := r.peers.Find(name)
	return router.Route(route), ok
}

// Detour implements router.Directory.
func (r routes) Detour(node string) string { return r.peers.Detour(node) }
