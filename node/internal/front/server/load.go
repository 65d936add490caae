package server

import (
	"bytes"
	"context"
	"fmt"
	"net/http"

	"tidal/node/api"
	"tidal/node/internal/rows/kv"
)

// beginLoad answers POST /v1/tables/{table}/load/begin.
func (x *exchange) beginLoad() error { return x.load(x.s.o.Rows.BeginLoad) }

// endLoad answers POST /v1/tables/{table}/load/end.
func (x *exchange) endLoad() error {
	end, err := readJSON[api.LoadEnd](x, maxOrder, "the end of the load")
	if err != nil {
		return err
	}
	return x.load(func(ctx context.Context, c kv.Caller) error { return x.s.o.Rows.EndLoad(ctx, c, end.Revision) })
}

// loadRows answers POST /v1/tables/{table}/load/rows.
func (x *exchange) loadRows() error {
	table, err := x.tableName()
	if err != nil {
		return err
	}
	body, err := x.writeBody(&api.Request{Op: api.OpLoad, Table: table, Principal: x.principal}, api.MaxBatch, "the load")
	if err != nil {
		return err
	}
	if err = x.reserve(2 * len(body)); err != nil { // decoded, and encoded again
		return err
	}
	var terms []api.LeaseTerm
	var changes []api.Change
	err = x.decode(func() (failed error) {
		terms, changes, failed = parseLoad(body)
		return failed
	})
	if err != nil {
		return err
	}
	return x.load(func(ctx context.Context, c kv.Caller) error { return x.s.o.Rows.LoadRows(ctx, c, terms, changes) })
}

// parseLoad reads lines of leases, rows and deletes.
func parseLoad(body []byte) (terms []api.LeaseTerm, changes []api.Change, err error) {
	for line := range bytes.Lines(body) {
		switch number := len(terms) + len(changes) + 1; {
		case number > api.MaxChanges:
			err = &api.Error{Code: api.CodeTooLarge, Message: fmt.Sprintf("a load has up to %d lines", api.MaxChanges), Hint: "send several requests"}
		case bytes.HasPrefix(line, []byte(api.LeaseLinePrefix)):
			terms = append(terms, api.LeaseTerm{})
			terms[len(terms)-1], err = api.ParseLeaseLine(line, number)
		default:
			changes = append(changes, api.Change{})
			changes[len(changes)-1], err = api.ParseRowLine(line, number)
		}
		if err != nil {
			return nil, nil, err
		}
	}
	return terms, changes, nil
}

// load runs a step on the table in the path.
func (x *exchange) load(step func(context.Context, kv.Caller) error) error {
	table, err := x.tableName()
	if err != nil {
		return err
	}
	ctx, cancel := x.contextWithin(api.Patience)
	defer cancel()
	if err = step(ctx, kv.Caller{Principal: x.principal, Table: table}); err != nil {
		return x.changeError(ctx, err)
	}
	x.writeHeader(http.StatusNoContent)
	return nil
}

// setRestoreMark answers PUT /v1/tables/{table}/restore.
func (x *exchange) setRestoreMark() error {
	name, err := x.tableName()
	if err != nil {
		return err
	}
	mark, err := readJSON[api.RestoreMark](x, maxOrder, "the restore mark")
	if err != nil {
		return err
	}
	return answerChange(x, http.StatusOK, func(ctx context.Context) (api.Table, error) {
		return x.s.o.Tables.SetRestoreMark(ctx, name, mark)
	})
}
