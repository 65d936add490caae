package server

import (
	"context"
	"net/http"

	"tidal/node/api"
)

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
	ctx, cancel := x.adminContext()
	defer cancel()
	l, err := x.s.o.Level.RaiseLevel(ctx, c.Level)
	if err != nil {
		return x.changeError(ctx, err)
	}
	return x.json(http.StatusOK, l)
}
