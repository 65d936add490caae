package server

import (
	"net/http"

	"tidal/node/api"
)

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
	ctx, cancel := x.adminContext()
	defer cancel()
	out, err := x.s.o.Members.Found(ctx, f.Members)
	if err != nil {
		return x.changeError(ctx, err)
	}
	return x.json(http.StatusOK, out)
}
