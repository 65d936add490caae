package orders

import (
	"context"
	"errors"
	"time"

	"golang.org/x/sync/errgroup"

	"tidal/node/api"
	"tidal/node/internal/certs/certwatch"
	"tidal/node/internal/cluster"
	"tidal/node/internal/format/apierr"
	"tidal/node/internal/format/wire"
	"tidal/node/internal/placement/ready"
	"tidal/node/internal/raft/peer"
)

// nodeStateTimeout limits the wait for each node's report in GET /v1/nodes.
const nodeStateTimeout = time.Second

// Options configure Nodes.
type Options struct {
	Self    api.Incarnation
	Phase   func() ready.Phase
	Cluster *cluster.Cluster
	Certs   *certwatch.Watcher
	Call    func(ctx context.Context, node string, m wire.Method, payload []byte) ([]byte, error)
	// HoldsRoll returns an error unless a quorum confirms the roll's epoch.
	HoldsRoll func(ctx context.Context, roll, epoch uint64) error
	// Restart requests a restart in place, and does not wait for it.
	Restart func(context.Context, api.NodeOrder) error
	// OnTrial reports whether the running binary waits for a confirmation.
	OnTrial func() bool
}

// Nodes lists the members and gives them orders. It is safe for concurrent use.
type Nodes struct{ o Options }

// NewNodes returns Nodes.
func NewNodes(o Options) *Nodes { return &Nodes{o} }

// Nodes implements server.Nodes.
func (s *Nodes) Nodes(ctx context.Context) ([]api.Node, error) {
	list := s.o.Cluster.NodeStatus()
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
				x.Silent = peer.FailureText(err)
				return nil
			}
			x.Phase = r.Phase
			x.Claim = r.Claim
			x.Certificates = r.Certificates
			x.OnTrial = r.OnTrial
			return nil
		})
	}
	_ = g.Wait() // the functions return no errors
	return list, nil
}

// Order implements server.Nodes.
func (s *Nodes) Order(ctx context.Context, node string, action api.NodeAction, o api.NodeOrder, by api.Principal) (api.NodeReport, error) {
	if node == "" || node == s.o.Self.Node {
		return s.execute(ctx, wire.Order{Action: action, Order: o, Principal: by})
	}
	if _, known := s.o.Cluster.View().Member(node); !known {
		return api.NodeReport{}, api.NoNode(node)
	}
	b, err := s.o.Call(ctx, node, wire.MethodNode, wire.AppendOrder(nil, &wire.Order{Action: action, Order: o, Principal: by}))
	if err == nil {
		return wire.DecodeReport(b)
	}
	if answered, ok := errors.AsType[*api.Error](err); ok {
		return api.NodeReport{}, answered
	}
	if errors.Is(err, peer.ErrUnreachable) {
		return api.NodeReport{}, &api.Error{Code: api.CodeNotReady, Message: "node " + node + " cannot be reached from node " + s.o.Self.Node + ": nothing was done", RetryAfter: time.Second}
	}
	return api.NodeReport{}, &api.Error{Code: api.CodeOutcomeUnknown, Message: "node " + node + " was sent the order and did not answer"}
}

// execute carries out an order on this node.
func (s *Nodes) execute(ctx context.Context, w wire.Order) (api.NodeReport, error) {
	var err error
	if w.Action != api.NodeState && w.Principal.Role < api.RoleAdmin {
		return api.NodeReport{}, apierr.Forbidden("%s is not an admin: orders to nodes need the role admin", w.Principal.Name)
	}
	if w.Order.Roll != 0 && w.Action != api.NodeState {
		if err = s.o.HoldsRoll(ctx, w.Order.Roll, w.Order.Epoch); err != nil {
			return api.NodeReport{}, err
		}
	}
	switch w.Action {
	case api.NodeState:
	case api.NodeDrain:
		var ttl time.Duration
		if ttl, err = w.Order.Duration(); err == nil {
			err = s.o.Cluster.Drain.Acquire(w.Order, ttl)
		}
	case api.NodeUndrain:
		err = s.o.Cluster.Drain.Release(w.Order)
	case api.NodeRestart:
		err = s.o.Restart(ctx, w.Order)
	case api.NodeCerts:
		err = s.o.Certs.OrderReload(ctx)
	default:
		err = apierr.BadRequest("node %s does not know the order %s", s.o.Self.Node, w.Action.String())
	}
	if err != nil {
		return api.NodeReport{}, err
	}
	return api.NodeReport{
		Node: s.o.Self.Node, Incarnation: s.o.Self, Phase: string(s.o.Phase()),
		Draining: s.o.Cluster.Draining(), Owned: s.o.Cluster.Placement.Owned(), Claim: s.o.Cluster.Drain.Claim(),
		Certificates: s.o.Certs.Report(), OnTrial: s.o.OnTrial(),
	}, nil
}

// Answer answers an order that came through another node.
func (s *Nodes) Answer(ctx context.Context, payload []byte) ([]byte, error) {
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
