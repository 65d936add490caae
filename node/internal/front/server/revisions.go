package server

import (
	"context"
	"net/http"

	"tidal/node/api"
)

// Revisions remembers how far the names of dropped tables have come. Its errors are *api.Error.
type Revisions interface {
	Reached() []api.Reached
	Reach(ctx context.Context, all []api.Reached) error
}

// maxReached is the limit of the body of POST /v1/cluster/revisions.
const maxReached = 256 << 10

// listReached answers GET /v1/cluster/revisions.
func (x *exchange) listReached() error {
	if _, err := x.query(); err != nil {
		return err
	}
	all := append([]api.Reached{}, x.s.o.Revisions.Reached()...)
	return x.json(http.StatusOK, api.ReachedList{Reached: visible(x, all, func(r *api.Reached) string { return r.Table })})
}

// reach answers POST /v1/cluster/revisions.
func (x *exchange) reach() error {
	list, err := readJSON[api.ReachedList](x, maxReached, "the revisions")
	if err != nil {
		return err
	}
	if err = list.Check(); err != nil {
		return err
	}
	ctx, cancel := x.adminContext()
	defer cancel()
	if err = x.s.o.Revisions.Reach(ctx, list.Reached); err != nil {
		return x.changeError(ctx, err)
	}
	x.writeHeader(http.StatusNoContent)
	return nil
}
