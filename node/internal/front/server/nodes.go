package server

import (
	"context"
	"net/http"

	"tidal/node/api"
	"tidal/node/internal/format/apierr"
)

// Nodes lists the members and gives them orders.
type Nodes interface {
	Nodes(ctx context.Context) ([]api.Node, error)
	// Order sends an order to a node, or to the local node if node is "". It returns once the node has
	// started the action.
	Order(ctx context.Context, node string, action api.NodeAction, o api.NodeOrder, by api.Principal) (api.NodeReport, error)
}

// maxOrder is the limit of the body of an order.
const maxOrder = 4 << 10

// listNodes answers GET /v1/nodes.
func (x *exchange) listNodes() error {
	if _, err := x.query(); err != nil {
		return err
	}
	nodes, err := x.s.o.Nodes.Nodes(x.r.Context())
	if err != nil {
		return err
	}
	return x.json(http.StatusOK, api.NodeList{Nodes: nodes})
}

// order answers POST /v1/node/ACTION and POST /v1/nodes/{node}/ACTION.
func (x *exchange) order(action api.NodeAction) error {
	o, err := readJSON[api.NodeOrder](x, maxOrder, "the order")
	if err != nil {
		return err
	}
	if x.param != "" {
		if err = api.CheckNode(x.param); err != nil {
			return err
		}
	}
	if _, err = o.Duration(); err != nil {
		return err
	}
	if o.By == "" {
		o.By = x.principal.Name
	}
	if o.Roll != 0 && o.Epoch == 0 {
		return apierr.BadRequest("the order has roll %d but no epoch", o.Roll)
	}
	if o.Binary != "" {
		if action != api.NodeRestart {
			return apierr.BadRequest("%s takes no %q", action, "binary")
		}
		if err = api.CheckSHA256(o.Binary); err != nil {
			return err
		}
	}
	report, err := x.s.o.Nodes.Order(x.r.Context(), x.param, action, o, x.principal)
	if err != nil {
		return err
	}
	if action == api.NodeRestart {
		return x.json(http.StatusAccepted, report)
	}
	return x.json(http.StatusOK, report)
}

// Level reads and raises the cluster's feature level. Its errors are *api.Error.
type Level interface {
	Level(ctx context.Context) (api.ClusterLevel, error)
	// RaiseLevel raises the level irreversibly. 0 selects the highest level that all members support.
	RaiseLevel(ctx context.Context, level uint64) (api.ClusterLevel, error)
}

// getLevel answers GET /v1/cluster/level.
func (x *exchange) getLevel() error {
	if _, err := x.query(); err != nil {
		return err
	}
	ctx, cancel := x.adminContext()
	defer cancel()
	l, err := x.s.o.Level.Level(ctx)
	if err != nil {
		return err
	}
	return x.json(http.StatusOK, l)
}

// raiseLevel answers PUT /v1/cluster/level.
func (x *exchange) raiseLevel() error {
	c, err := readJSON[api.LevelChange](x, maxOrder, "the change of the level")
	if err != nil {
		return err
	}
	return answerChange(x, http.StatusOK, func(ctx context.Context) (api.ClusterLevel, error) {
		return x.s.o.Level.RaiseLevel(ctx, c.Level)
	})
}
