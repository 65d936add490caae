package server

import (
	"net/http"

	"tidal/node/api"
)

// handTable answers PUT /v1/tables/{table}/owner.
func (x *exchange) handTable() error {
	name, err := x.tableName()
	if err != nil {
		return err
	}
	o, err := readJSON[api.HandOver](x, maxOrder, "the order")
	if err != nil {
		return err
	}
	if o.To != "" {
		if err = api.CheckNode(o.To); err != nil {
			return err
		}
	}
	if _, err = o.Duration(); err != nil {
		return err
	}
	if o.By == "" {
		o.By = x.principal.Name
	}
	ctx, cancel := x.adminContext()
	defer cancel()
	table, err := x.s.o.Members.HandTable(ctx, name, o, x.principal)
	if err != nil {
		return x.changeError(ctx, err)
	}
	return x.json(http.StatusOK, table)
}
