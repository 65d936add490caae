package server

import (
	"bytes"
	"net/http"
	"time"

	"tidal/node/api"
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
