package server

import (
	"context"
	"net/http"

	"tidal/node/api"
)

// Defaults stores the cluster's defaults. Its errors are *api.Error.
type Defaults interface {
	Defaults() api.Defaults
	SetDefaults(ctx context.Context, change api.DefaultsChange) (api.DefaultsResult, error)
}

// getDefaults answers GET /v1/cluster/defaults.
func (x *exchange) getDefaults() error {
	if _, err := x.query(); err != nil {
		return err
	}
	return x.json(http.StatusOK, x.s.o.Defaults.Defaults())
}

// setDefaults answers PUT /v1/cluster/defaults.
func (x *exchange) setDefaults() error {
	change, err := readJSON[api.DefaultsChange](x, maxOrder, "the defaults")
	if err != nil {
		return err
	}
	err = change.Limits.Check()
	if err == nil && change.PreferredZones != nil {
		err = change.PreferredZones.Check()
	}
	if err != nil {
		return err
	}
	ctx, cancel := x.adminContext()
	defer cancel()
	result, err := x.s.o.Defaults.SetDefaults(ctx, change)
	if err != nil {
		return x.changeError(ctx, err)
	}
	return x.json(http.StatusOK, result)
}
