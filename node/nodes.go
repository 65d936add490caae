package node

import (
	"context"
	"errors"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"

	"tidal/node/api"
	"tidal/node/internal/admin"
	"tidal/node/internal/certwatch"
	"tidal/node/internal/cluster"
	"tidal/node/internal/peer"
	"tidal/node/internal/ready"
	"tidal/node/internal/wire"
)

// nodeStateTimeout limits the wait for each node's report in GET /v1/nodes.
const nodeStateTimeout = time.Second

// nodes lists the members and gives them orders.
type nodes struct {
	self    api.Incarnation
	phase   *atomic.Pointer[ready.Phase]
	cluster *cluster.Cluster
	admin   *admin.Admin
	net     *peer.Transport
	certs   *certwatch.Watcher
	restart func(context.Context, api.NodeOrder) error
}

// Nodes implements server.Nodes.
func (s *nodes) Nodes(ctx context.Context) ([]api.Node, error) {
	list := s.cluster.NodeStatus()
	ctx, cancel := context.WithTimeout(ctx, nodeStateTimeout)
	defer cancel()
	var g errgroup.Group
	for i := range list {
		x := &list[i]
		if !x.Live {
			continue
		}
		g.Go(func() error {
			r, err := s.Order(ctx, x.Node, api.NodeState, api.NodeOrder{}, api.Principal{Role: api.RoleReader})
			if err != nil {
				x.Silent = publicText(err)
				return nil
			}
			x.Phase, x.Claim, x.Certificates = r.Phase, r.Claim, r.Certificates
			return nil
		})
	}
	_ = g.Wait() // the functions return no errors
	return list, nil
}

func publicText(err error) string {
	switch e, ok := errors.AsType[*api.Error](err); {
	case ok:
		return e.Message
	case errors.Is(err, peer.ErrUnreachable):
		return "it cannot be reached"
	}
	return "it did not answer in time"
}

// Order implements server.Nodes.
func (s *nodes) Order(ctx context.Context, node string, action api.NodeAction, o api.NodeOrder, by api.Principal) (api.NodeReport, error) {
	if node == "" || node == s.self.Node {
		return s.execute(ctx, wire.Order{Action: action, Order: o, Principal: by})
	}
	if _, known := s.cluster.View().Member(node); !known {
		return api.NodeReport{}, api.NoNode(node)
	}
	b, err := s.net.Call(ctx, node, wire.MethodNode, wire.AppendOrder(nil, &wire.Order{Action: action, Order: o, Principal: by}))
	if err == nil {
		return wire.DecodeReport(b)
	}
	if answered, ok := errors.AsType[*api.Error](err); ok {
		return api.NodeReport{}, answered
	}
	if errors.Is(err, peer.ErrUnreachable) {
		return api.NodeReport{}, &api.Error{Code: api.CodeNotReady, Message: "node " + node + " cannot be reached from node " + s.self.Node + ": nothing was done", RetryAfter: time.Second}
	}
	return api.NodeReport{}, &api.Error{Code: api.CodeOutcomeUnknown, Message: "node " + node + " was sent the order and did not answer"}
}

// execute carries out an order on this node.
func (s *nodes) execute(ctx context.Context, w wire.Order) (api.NodeReport, error) {
	var err error
	if w.Action != api.NodeState && w.Principal.Role < api.RoleAdmin {
		return api.NodeReport{}, &api.Error{Code: api.CodeForbidden, Message: w.Principal.Name + " is not an admin: orders to nodes need the role admin"}
	}
	if w.Order.Roll != 0 && w.Action != api.NodeState {
		if err = s.admin.HoldsRoll(ctx, w.Order.Roll, w.Order.Epoch); err != nil {
			return api.NodeReport{}, err
		}
	}
	switch w.Action {
	case api.NodeState:
	case api.NodeDrain:
		var ttl time.Duration
		if ttl, err = w.Order.Duration(); err == nil {
			err = s.cluster.Drain.Acquire(w.Order, ttl)
		}
	case api.NodeUndrain:
		err = s.cluster.Drain.Release(w.Order)
	case api.NodeRestart:
		err = s.restart(ctx, w.Order)
	case api.NodeCerts:
		err = s.certs.OrderReload(ctx)
	default:
		err = &api.Error{Code: api.CodeBadRequest, Message: "node " + s.self.Node + " does not know the order " + w.Action.String()}
	}
	if err != nil {
		return api.NodeReport{}, err
	}
	return api.NodeReport{
		Node: s.self.Node, Incarnation: s.self, Phase: string(*s.phase.Load()),
		Draining: s.cluster.Draining(), Owned: s.cluster.Placement.Owned(), Claim: s.cluster.Drain.Claim(),
		Certificates: s.certs.Report(),
	}, nil
}

// answerOrder answers an order that came through another node.
func (s *nodes) answerOrder(ctx context.Context, from wire.Hello, payload []byte) ([]byte, error) {
	if from.ClusterID.IsZero() {
		return nil, &api.Error{Code: api.CodeForbidden, Message: "node " + from.Incarnation.Node + " does not belong to the cluster"}
	}
	w, err := wire.DecodeOrder(payload)
	if err != nil {
		return nil, err
	}
	r, err := s.execute(ctx, w)
	if err != nil {
		return nil, err
	}
	return wire.AppendReport(nil, &r), nil
}
