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
	ctx, cancel := x.adminContext()
	defer cancel()
	table, err := x.s.o.Members.MoveReplica(ctx, name, m.From, m.To)
	if err != nil {
		return x.changeError(ctx, err)
	}
	return x.json(http.StatusAccepted, table)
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
	ctx, cancel := x.adminContext()
	defer cancel()
	if err := x.s.o.Members.ReplaceNode(ctx, x.param); err != nil {
		return x.changeError(ctx, err)
	}
	x.writeHeader(http.StatusNoContent)
	return nil
}
