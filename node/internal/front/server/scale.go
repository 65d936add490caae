package server

import (
	"context"
	"net/http"

	"tidal/node/api"
)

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
	ctx, cancel := x.adminContext()
	defer cancel()
	if err = change(ctx, object); err != nil {
		return x.changeError(ctx, err)
	}
	x.writeHeader(http.StatusNoContent)
	return nil
}
