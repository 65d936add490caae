package server

import (
	"context"
	"fmt"
	"net/http"

	"tidal/node/api"
	"tidal/node/internal/format/apierr"
	"tidal/node/kit/clip"
)

// Members changes membership, replica placement and ownership. Its errors are *api.Error.
type Members interface {
	// MoveReplica returns once the move is committed. The replica moves in the background.
	MoveReplica(ctx context.Context, table, from, to string) (api.Table, error)
	// HandTable hands a table over, and returns once the new node owns it.
	HandTable(ctx context.Context, table string, o api.HandOver, by api.Principal) (api.Table, error)
	// ReplaceNode lets a member whose disk is gone come back with an empty one.
	ReplaceNode(ctx context.Context, node string) error
	// Found forms the cluster from a subset of the configured members.
	Found(ctx context.Context, members []string) (api.Founded, error)
}

// moveReplica answers POST /v1/tables/{table}/replicas.
func (x *exchange) moveReplica() error {
	name, err := x.tableName()
	if err != nil {
		return err
	}
	m, err := readJSON[api.Move](x, maxSettings, "the move")
	if err != nil {
		return err
	}
	if err = checkMove(m); err != nil {
		return err
	}
	return answerChange(x, http.StatusAccepted, func(ctx context.Context) (api.Table, error) {
		return x.s.o.Members.MoveReplica(ctx, name, m.From, m.To)
	})
}

func checkMove(m api.Move) error {
	for _, n := range []struct{ field, node string }{{"from", m.From}, {"to", m.To}} {
		if api.CheckNode(n.node) != nil {
			return &api.Error{
				Code: api.CodeBadRequest, Message: fmt.Sprintf("the move: %s is %q, which is not a node id", n.field, clip.Input(n.node)),
				Hint: `it is a JSON object with the node ids "from" and "to"`,
			}
		}
	}
	return nil
}

// replaceNode answers POST /v1/nodes/{node}/replace.
func (x *exchange) replaceNode() error {
	if _, err := x.query(); err != nil {
		return err
	}
	if api.CheckNode(x.param) != nil {
		return apierr.BadRequest("%q in the path is not a node id", clip.Input(x.param))
	}
	return x.confirmChange(func(ctx context.Context) error { return x.s.o.Members.ReplaceNode(ctx, x.param) })
}

// maxFounding is the limit of the body of POST /v1/cluster/init.
const maxFounding = 4 << 10

// initCluster answers POST /v1/cluster/init.
func (x *exchange) initCluster() error {
	f, err := readJSON[api.Founding](x, maxFounding, "the founding")
	if err != nil {
		return err
	}
	if err = f.Check(); err != nil {
		return err
	}
	return answerChange(x, http.StatusOK, func(ctx context.Context) (api.Founded, error) {
		return x.s.o.Members.Found(ctx, f.Members)
	})
}

// Scale grows and shrinks the cluster. Changes return once they are committed; replicas move
// afterwards. Its errors are *api.Error.
type Scale interface {
	Balance(ctx context.Context) (api.Balance, error)
	SetBalance(ctx context.Context, s api.BalanceSettings) error
	RemoveNodes(ctx context.Context, r api.Removal) error
	SetReplicas(ctx context.Context, id api.TableID, count api.ReplicaCount) error
}

// getBalance answers GET /v1/cluster/balance.
func (x *exchange) getBalance() error {
	if _, err := x.query(); err != nil {
		return err
	}
	ctx, cancel := x.adminContext()
	defer cancel()
	b, err := x.s.o.Scale.Balance(ctx)
	if err != nil {
		return err
	}
	if x.confined() {
		table := func(t *api.Transfer) string { return t.Table }
		b.Moves = visible(x, b.Moves, table)
		b.Plan = visible(x, b.Plan, table)
		b.Blocked = nil // its sentences name tables
	}
	return x.json(http.StatusOK, b)
}

// setBalance answers PUT /v1/cluster/balance.
func (x *exchange) setBalance() error {
	return rescale(x, "the change of the balancer", x.s.o.Scale.SetBalance)
}

// removeNodes answers POST /v1/cluster/removals.
func (x *exchange) removeNodes() error {
	return rescale(x, "the removal", x.s.o.Scale.RemoveNodes)
}

// setReplicas answers PUT /v1/tables/{table}/replicas.
func (x *exchange) setReplicas() error {
	name, err := x.tableName()
	if err != nil {
		return err
	}
	return rescale(x, "the replica count", func(ctx context.Context, count api.ReplicaCount) error {
		id, err := x.s.o.TableID(ctx, name)
		if err != nil {
			return err
		}
		return x.s.o.Scale.SetReplicas(ctx, id, count)
	})
}

// rescale passes the JSON body to change, and answers 204.
func rescale[T any](x *exchange, what string, change func(context.Context, T) error) error {
	object, err := readJSON[T](x, maxOrder, what)
	if err != nil {
		return err
	}
	return x.confirmChange(func(ctx context.Context) error { return change(ctx, object) })
}
