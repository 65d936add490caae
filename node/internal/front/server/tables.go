package server

import (
	"context"
	"net/http"
	"time"

	"tidal/node/api"
	"tidal/node/internal/format/apierr"
)

// maxSettings is the limit of the body of PUT /v1/tables/{table}.
const maxSettings = 64 << 10

// listTables answers GET /v1/tables.
func (x *exchange) listTables() error {
	if _, err := x.query(); err != nil {
		return err
	}
	tables, err := x.s.tables.Tables(x.r.Context())
	if err != nil {
		return err
	}
	tables = visible(x, tables, nameOfTable)
	if tables == nil {
		tables = []api.Table{} // [] and not null
	}
	return x.json(http.StatusOK, api.TableList{Tables: tables})
}

// getTable answers GET /v1/tables/{table}.
func (x *exchange) getTable() error {
	name, err := x.tableName()
	if err != nil {
		return err
	}
	if x.principal.Role < api.RoleAdmin {
		if err = x.s.o.Rows.Authorize(x.principal, name, api.RoleReader); err != nil {
			return err
		}
	}
	ctx, cancel := x.adminContext()
	defer cancel()
	table, err := x.s.tables.Table(ctx, name)
	if err != nil {
		return err
	}
	return x.json(http.StatusOK, table)
}

// putTable answers PUT /v1/tables/{table}.
func (x *exchange) putTable() error {
	name, err := x.tableName()
	if err != nil {
		return err
	}
	settings, err := readJSON[api.TableSettings](x, maxSettings, "the table's settings")
	if err != nil {
		return err
	}
	if settings.Replicas < 0 || settings.Replicas > api.MaxReplicas {
		return apierr.BadRequest("the table's replicas are %d: want 1 to %d, or 0 for the default", settings.Replicas, api.MaxReplicas)
	}
	if settings.NoHistory && settings.History != "" {
		return apierr.BadRequest("history and no_history exclude each other")
	}
	ctx, cancel := x.adminContext()
	defer cancel()
	table, created, err := x.s.o.Tables.CreateTable(ctx, name, settings)
	if err != nil {
		return x.changeError(ctx, err)
	}
	if !created {
		return x.json(http.StatusOK, table)
	}
	x.w.Header().Set("Location", "/v1/tables/"+name)
	return x.json(http.StatusCreated, table)
}

// setHistory answers PUT /v1/tables/{table}/history.
func (x *exchange) setHistory() error {
	name, err := x.tableName()
	if err != nil {
		return err
	}
	change, err := readJSON[api.HistoryChange](x, maxOrder, "the history setting")
	if err != nil {
		return err
	}
	return answerChange(x, http.StatusOK, func(ctx context.Context) (api.Table, error) {
		return x.s.o.Tables.SetHistory(ctx, name, change.History)
	})
}

// setReadOnly answers PUT /v1/tables/{table}/read-only.
func (x *exchange) setReadOnly() error {
	name, err := x.tableName()
	if err != nil {
		return err
	}
	change, err := readJSON[api.ReadOnlyChange](x, maxOrder, "the read-only setting")
	if err != nil {
		return err
	}
	if change.ReadOnly == nil {
		return apierr.BadRequest("the read-only setting lacks read_only: want true or false")
	}
	return answerChange(x, http.StatusOK, func(ctx context.Context) (api.Table, error) {
		return x.s.o.Tables.SetReadOnly(ctx, name, *change.ReadOnly)
	})
}

// setLimits answers PUT /v1/tables/{table}/limits.
func (x *exchange) setLimits() error {
	name, err := x.tableName()
	if err != nil {
		return err
	}
	change, err := readJSON[api.LimitsChange](x, maxOrder, "the limits")
	if err != nil {
		return err
	}
	if err = change.Check(); err != nil {
		return err
	}
	return answerChange(x, http.StatusOK, func(ctx context.Context) (api.Table, error) {
		return x.s.o.Tables.SetLimits(ctx, name, change)
	})
}

// setZones answers PUT /v1/tables/{table}/zones.
func (x *exchange) setZones() error {
	name, err := x.tableName()
	if err != nil {
		return err
	}
	change, err := readJSON[api.ZonesChange](x, maxOrder, "the zones")
	if err != nil {
		return err
	}
	if change.PreferredZones == nil {
		return apierr.BadRequest(`the zones lack preferred_zones: want a list such as "east,west", or ""`)
	}
	if err = change.PreferredZones.Check(); err != nil {
		return err
	}
	return answerChange(x, http.StatusOK, func(ctx context.Context) (api.Table, error) {
		return x.s.o.Tables.SetZones(ctx, name, *change.PreferredZones)
	})
}

// dropTable answers DELETE /v1/tables/{table}.
func (x *exchange) dropTable() error {
	name, err := x.tableName()
	if err != nil {
		return err
	}
	return x.confirmChange(func(ctx context.Context) error { return x.s.o.Tables.DropTable(ctx, name) })
}

// tableName returns the name in the path; these routes take no query.
func (x *exchange) tableName() (string, error) {
	name, _, err := x.names()
	if err != nil {
		return "", err
	}
	_, err = x.query()
	return name, err
}

// checkTimeout is the time limit of reading a whole table, unless the client sets a shorter one.
const checkTimeout = 15 * time.Minute

// checkTable answers POST /v1/tables/{table}/check.
func (x *exchange) checkTable() error {
	name, err := x.tableName()
	if err != nil {
		return err
	}
	var check api.TableCheck
	err = x.untilDrain(checkTimeout, func(ctx context.Context) (failed error) {
		check, failed = x.s.o.CheckTable(ctx, name)
		return failed
	})
	if err != nil {
		return err
	}
	return x.json(http.StatusOK, check)
}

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
	return answerChange(x, http.StatusOK, func(ctx context.Context) (api.DefaultsResult, error) {
		return x.s.o.Defaults.SetDefaults(ctx, change)
	})
}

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
	return answerChange(x, http.StatusOK, func(ctx context.Context) (api.Table, error) {
		return x.s.o.Members.HandTable(ctx, name, o, x.principal)
	})
}
