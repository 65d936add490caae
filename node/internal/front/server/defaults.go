package server

import (
	"net/http"

	"tidal/node/api"
)

// getDefaults answers GET /v1/cluster/defaults.
func (x *exchange) getDefaults() error {
	if _, err := x.query(); err != nil {
		return err
	}
	return x.json(http.StatusOK, x.s.o.Access.Defaults())
}

// setDefaults answers PUT /v1/cluster/defaults.
func (x *exchange) setDefaults() error {
	change, err := readJSON[api.DefaultsChange](x, maxOrder, "the defaults")
	if err != nil {
		return err
	}
	if err = change.Limits.Check(); err != nil {
		return err
	}
	ctx, cancel := x.adminContext()
	defer cancel()
	result, err := x.s.o.Access.SetDefaults(ctx, change)
	if err != nil {
		return x.changeError(ctx, err)
	}
	return x.json(http.StatusOK, result)
}
