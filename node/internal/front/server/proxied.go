package server

import (
	"context"
	"crypto/tls"
	"log/slog"
	"net/http"
	"strconv"
	"sync"
	"time"

	"tidal/node/api"
	"tidal/node/internal/format/apierr"
	"tidal/node/internal/format/history"
	"tidal/node/internal/format/wire"
	"tidal/node/internal/rows/kv"
)

// proxiedOverhead is room for the encoding, so that a request just over its limit gets the usual error.
const proxiedOverhead = 2 << 20

// proxied answers POST /v1/proxy/{table}: a row request that `tidal proxy` has encoded.
func (x *exchange) proxied() error {
	table, _, err := x.names()
	if err != nil {
		return err
	}
	q, err := x.query("import")
	if err != nil {
		return err
	}
	body, err := x.proxiedBody(table)
	if err != nil {
		x.s.o.Rows.Report(kv.Outcome{Code: api.CodeOf(err), Took: time.Since(x.start)})
		return err
	}
	sent, err := wire.DecodeRequest(body, x.start)
	if err != nil || sent.Table != table {
		return apierr.BadRequest("the body is not a proxy's request to table %s", table)
	}
	if sent.Principal.Name == kv.EtcdMark { // the proxy has chosen the table by grants that may be old
		if err = x.s.o.Rows.CheckEtcdTable(x.principal, table); err != nil {
			return err
		}
	}
	req := &api.Request{
		Op: sent.Op, Table: table, Key: sent.Key, Value: sent.Value, Local: sent.Local, Changes: sent.Changes, Range: sent.Range,
		IfMatch: sent.IfMatch, IfExists: sent.IfExists, IfNoneMatch: sent.IfNoneMatch || q.Has("import"),
		Principal: x.principal, Deadline: x.deadline(),
	}
	req.Born.Table = sent.Born.Table
	key, err := x.idempotencyKey(req)
	if err != nil {
		return err
	}
	resp, err := x.serveProxied(req, key)
	if err != nil {
		return err
	}
	x.w.Header().Set(api.HeaderPosition, committedPosition(req, resp).String())
	if memory := x.reservation.Bytes(); memory > 0 {
		x.w.Header().Set(wire.HeaderAnswerMemory, strconv.Itoa(memory))
	}
	x.reservation.Encode(x.r.Context(), len(resp.EncodedValue()))
	encoded := wire.AppendResponse(nil, resp)
	x.reservation.Shrink(cap(encoded))
	x.write(http.StatusOK, "application/octet-stream", encoded)
	return nil
}

func (x *exchange) proxiedBody(table string) ([]byte, error) {
	limit := x.s.o.Rows.Limits(table).Bytes
	body, err := x.body(table, max(api.MaxBatch, limit)+proxiedOverhead, "the request")
	if api.CodeOf(err) == api.CodeTooLarge {
		return nil, tooLarge("the request", limit)
	}
	return body, err
}

// serveProxied executes a request. A poll mostly waits for changes, so it is no row request, and a drain ends it.
func (x *exchange) serveProxied(req *api.Request, idempotencyKey string) (*api.Response, error) {
	s := x.s
	ctx := x.reserving(x.r.Context(), req.Table)
	if req.Op != api.OpPoll {
		s.begin()
		defer s.end()
		resp, err := s.o.Rows.Proxied(ctx, req, idempotencyKey)
		s.o.Rows.Report(kv.Outcome{Code: api.CodeOf(err), Took: time.Since(x.start), Cut: err != nil && cancelledByNode(ctx), Limited: kv.IsLimited(err)})
		return resp, err
	}
	if p, err := history.DecodePoll(req.Value); err != nil || !p.Wait {
		return s.o.Rows.Proxied(ctx, req, idempotencyKey)
	}
	x.record.Detach()
	allowed, release := s.o.Rows.WhileAllowed(ctx, kv.Caller{Principal: x.principal, Table: req.Table}, api.RoleReader)
	defer release()
	var helper sync.WaitGroup
	defer helper.Wait()
	ctx, cancel := context.WithCancel(allowed)
	defer cancel()
	helper.Go(func() { s.onDrain(ctx, cancel) })
	resp, err := s.o.Rows.Proxied(ctx, req, idempotencyKey)
	if allowed.Err() != nil {
		return nil, context.Cause(allowed)
	}
	if err != nil && s.draining.Load() {
		return nil, &api.Error{Code: api.CodeNotReady, Message: "node " + s.o.Node + " is stopping: use another node"}
	}
	return resp, err
}

// ProxyOptions configure the server of `tidal proxy`. All are required.
type ProxyOptions struct {
	Name     string
	Rows     *kv.Service
	Tables   TableReader
	Etcd     Etcd
	Health   func(Check) api.Health
	Identify func(*tls.ConnectionState) (api.Principal, error)
	Log      *slog.Logger
}

// NewProxy returns an open server of rows and of etcd's API, which refuses what a web page could send.
func NewProxy(o ProxyOptions) *Server {
	s := newServer(o.Name, o.Log)
	s.o = Options{Node: o.Name, Rows: o.Rows, Etcd: o.Etcd, Identify: o.Identify, Plaintext: true, Observe: func(Event) {}, Audit: func(*Audit) {}, Log: o.Log}
	s.bodies = o.Rows.Bodies()
	s.tables = o.Tables
	s.proxy = true
	s.routes = newRoutes(append(rowEndpoints(), healthEndpoints(o.Health)...))
	return s
}

// errNotProxied is a proxy's answer for a route that only a node has.
func errNotProxied() error {
	return &api.Error{Code: api.CodeNotFound, Message: "the proxy serves only rows and etcd's API", Hint: "send this request to a node"}
}
