package server

import (
	"net/http"

	"tidal/node/api"
)

// compact answers a compaction.
func (x *exchange) compact() error {
	caller, err := x.caller()
	if err != nil {
		return err
	}
	to, err := readJSON[api.Compact](x, maxOrder, "the compaction")
	if err != nil {
		return err
	}
	ctx, cancel := x.adminContext()
	defer cancel()
	done, err := x.s.o.Rows.CompactTo(ctx, caller, to.Version)
	if err != nil {
		return err
	}
	return x.json(http.StatusOK, done)
}
