package server

import (
	"bytes"
	"net/http"
	"time"

	"tidal/node/api"
	"tidal/node/internal/rows/kv"
	"tidal/node/internal/sys/answer"
)

// postRows answers a batch.
func (x *exchange) postRows() error {
	req, err := x.tableRequest(api.OpBatch)
	if err != nil {
		return err
	}
	return x.writeBatch(req)
}

// importRows answers POST /v1/tables/{table}/import.
func (x *exchange) importRows() error {
	req, err := x.tableRequest(api.OpBatch)
	if err != nil {
		return err
	}
	req.IfNoneMatch = true
	return x.writeBatch(req)
}

// writeBatch reads the changes of a batch and executes it.
func (x *exchange) writeBatch(req *api.Request) error {
	body, err := x.writeBody(req, api.MaxBatch, "the batch")
	if err != nil {
		return err
	}
	// Account for the decoded values, which need memory in addition to the body.
	if err = x.reserve(api.ParseBytes(body)); err != nil {
		return err
	}
	parse := api.ParseChanges
	if bytes.HasPrefix(bytes.TrimLeft(body, " \t\r\n"), []byte("[")) {
		parse = api.ParseChangeArray
	}
	err = x.decode(func() (failed error) {
		req.Changes, failed = parse(body, 1)
		return failed
	})
	if err != nil {
		return err
	}
	key, err := x.idempotencyKey(req)
	if err != nil {
		return err
	}
	resp, err := x.s.o.Rows.Do(x.r.Context(), req, key)
	if err != nil {
		return err
	}
	x.setWriteSource(req, resp)
	return x.json(http.StatusOK, api.BatchAnswer{Changes: len(req.Changes), Version: resp.Version})
}

// deadline returns the request's deadline, or zero if the client set no timeout.
func (x *exchange) deadline() time.Time {
	if x.timeout == 0 {
		return time.Time{}
	}
	return x.start.Add(x.timeout)
}

// postTxn answers a transaction.
func (x *exchange) postTxn() error {
	req, err := x.tableRequest(api.OpQuery)
	if err != nil {
		return err
	}
	body, err := x.writeBody(req, max(api.MaxBatch, 2*x.s.o.Rows.Limits(req.Table).Bytes), "the transaction")
	if err != nil {
		return err
	}
	if err = x.reserve(2 * len(body)); err != nil { // the parser's copy, and the decoded values
		return err
	}
	var t api.Txn
	err = x.decode(func() error { return t.UnmarshalJSON(body) })
	if err != nil {
		return err
	}
	result, err := x.transact(req, t)
	if err != nil {
		return err
	}
	x.largeJSON(func(out *answer.Writer) { writeTxnResult(out, &result) })
	return nil
}

// deleteRows answers a delete by prefix.
func (x *exchange) deleteRows() error {
	req, err := x.tableRequest(api.OpTxn, "prefix")
	if err != nil {
		return err
	}
	prefix := x.r.URL.Query().Get("prefix")
	if prefix == "" || len(prefix) > api.MaxHistoryKey {
		return &api.Error{
			Code: api.CodeBadRequest, Message: "query parameter prefix must have 1 to 1024 bytes",
			Hint: "one row is at /v1/tables/{table}/rows/{key}; to delete all rows, drop the table",
		}
	}
	result, err := x.transact(req, api.Txn{Then: []api.Operation{{Prefix: prefix, Delete: true}}})
	if err != nil {
		return err
	}
	return x.json(http.StatusOK, api.Deletion{Deleted: result.Results[0].Deleted, Version: result.Version})
}

// transact runs a transaction, and sets the headers of its response.
func (x *exchange) transact(req *api.Request, t api.Txn) (api.TxnResult, error) {
	key, err := x.idempotencyKey(req)
	if err != nil {
		return api.TxnResult{}, err
	}
	result, resp, err := x.s.o.Rows.Transact(x.reserving(x.r.Context(), req.Table), req, t, key)
	if err == nil {
		x.setWriteSource(req, resp)
	}
	return result, err
}

// tableRequest parses the path and query of a request for several rows. It refuses the headers that are for one row.
func (x *exchange) tableRequest(op api.Op, params ...string) (*api.Request, error) {
	table, _, err := x.names()
	if err != nil {
		return nil, err
	}
	if _, err = x.query(params...); err != nil {
		return nil, err
	}
	return &api.Request{Op: op, Table: table, Principal: x.principal, Deadline: x.deadline()}, x.refuseExpiry()
}

// caller parses the path of a request for a history table.
func (x *exchange) caller() (kv.Caller, error) {
	table, _, err := x.names()
	return kv.Caller{Principal: x.principal, Table: table}, err
}
