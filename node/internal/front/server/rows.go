package server

import (
	"net/http"
	"net/url"
	"strconv"
	"strings"
	"time"

	"tidal/node/api"
	"tidal/node/internal/format/apierr"
	"tidal/node/internal/rows/kv"
	"tidal/node/kit/clip"
)

// readRow answers a GET or a HEAD of a row.
func (x *exchange) readRow(op api.Op) error {
	req, err := x.rowRequest(op, "consistency")
	if err != nil {
		return err
	}
	resp, err := x.s.o.Rows.Do(x.reserving(x.r.Context(), req.Table), req, "")
	if api.CodeOf(err) == api.CodeTooMany { // a limit of reads must not keep a writer from its position
		x.setPosition(req, &api.Response{})
	}
	if err != nil {
		return err
	}
	h := x.w.Header()
	x.setPosition(req, resp)
	x.setReadSource(req, resp)
	if !resp.Found {
		return &api.Error{Code: api.CodeRowNotFound, Message: "there is no row with this key in the table " + req.Table}
	}
	tag := api.ETag(resp.Version)
	h["Etag"] = []string{tag}
	h["Cache-Control"] = []string{"private, no-cache"} // caches must revalidate
	if anyTag(x.r.Header["If-None-Match"], tag) {
		x.writeHeader(http.StatusNotModified)
		return nil
	}
	if op == api.OpGet {
		x.write(http.StatusOK, "application/octet-stream", resp.Value)
		return nil
	}
	h["Content-Type"] = []string{"application/octet-stream"}
	if resp.Size > 0 {
		h["Content-Length"] = []string{strconv.Itoa(resp.Size)}
	}
	x.writeHeader(http.StatusOK)
	return nil
}

// putRow answers a PUT of a row.
func (x *exchange) putRow() error {
	req, err := x.rowRequest(api.OpPut)
	if err != nil {
		return err
	}
	if err = x.conditions(req); err != nil {
		return err
	}
	if len(x.r.Header["Content-Range"]) > 0 {
		return apierr.BadRequest("header Content-Range: the body of a PUT is the row's whole value, and never a part of it")
	}
	lease, ttl, err := x.expiry()
	if err != nil {
		return err
	}
	if req.Value, err = x.writeBody(req, api.MaxValue, "the row's value"); err != nil {
		return err
	}
	return x.writeRow(req, lease, ttl)
}

// writeBody reads the body of a write. It does not buffer a large body for a request that is not allowed.
func (x *exchange) writeBody(req *api.Request, limit int, what string) ([]byte, error) {
	if n := x.r.ContentLength; n >= kv.LargeBody && n <= int64(limit) {
		if err := x.s.o.Rows.Check(req); err != nil {
			return nil, err
		}
	}
	return x.body(req.Table, limit, what)
}

// deleteRow answers a DELETE of a row.
func (x *exchange) deleteRow() error {
	req, err := x.rowRequest(api.OpDelete)
	if err != nil {
		return err
	}
	if err := x.conditions(req); err != nil {
		return err
	}
	return x.writeRow(req, 0, 0)
}

// writeRow executes a write and sends the response. A put may have a lease or a TTL.
func (x *exchange) writeRow(req *api.Request, lease api.LeaseID, ttl time.Duration) error {
	key, err := x.idempotencyKey(req)
	if err != nil {
		return err
	}
	var resp *api.Response
	if lease == 0 && ttl == 0 {
		resp, err = x.s.o.Rows.Do(x.r.Context(), req, key)
	} else {
		resp, err = x.s.o.Rows.PutExpiring(x.r.Context(), req, lease, ttl, key)
	}
	if err != nil {
		return err
	}
	x.setWriteSource(req, resp)
	x.w.Header()["Etag"] = []string{api.ETag(resp.Version)}
	x.writeHeader(http.StatusNoContent)
	return nil
}

// setWriteSource sets Tidal-Position and Tidal-Owner.
func (x *exchange) setWriteSource(req *api.Request, resp *api.Response) {
	x.setPosition(req, resp)
	x.w.Header()[api.HeaderOwner] = []string{resp.Owner}
}

// rowRequest parses the path, query and timeout of a row request.
func (x *exchange) rowRequest(op api.Op, params ...string) (*api.Request, error) {
	table, key, err := x.names()
	if err != nil {
		return nil, err
	}
	q, err := x.query(params...)
	if err != nil {
		return nil, err
	}
	req := &api.Request{Op: op, Table: table, Key: key, Principal: x.principal, Deadline: x.deadline()}
	if op.Writes() {
		return req, nil
	}
	return req, x.readOptions(req, q)
}

// readOptions parses the consistency of a read.
func (x *exchange) readOptions(req *api.Request, q url.Values) error {
	if q.Has("consistency") {
		switch c := q.Get("consistency"); c {
		case "local":
			req.Local = true
		case "linearizable":
		default:
			return apierr.BadRequest("query parameter consistency: %q is neither local nor linearizable", clip.Input(c))
		}
	}
	return nil
}

// setPosition sets the Tidal-Position header.
func (x *exchange) setPosition(req *api.Request, resp *api.Response) {
	if at := committedPosition(req, resp); at.Index != 0 {
		x.w.Header()[api.HeaderPosition] = []string{at.String()}
	}
}

// committedPosition returns the table's highest position that the request knows to be committed.
func committedPosition(req *api.Request, resp *api.Response) api.Position {
	at := req.Born
	if served := resp.Committed(); served.Table == at.Table {
		at.Index = max(at.Index, served.Index)
	}
	return at
}

// conditions parses the preconditions of a write. The state machine evaluates them.
func (x *exchange) conditions(req *api.Request) (err error) {
	if match := x.r.Header["If-Match"]; len(match) > 0 {
		if req.IfMatch, req.IfExists, err = api.ParseETags(match); err != nil {
			return err
		}
	}
	if none := x.r.Header["If-None-Match"]; len(none) > 0 {
		if len(none) > 1 || strings.TrimSpace(none[0]) != "*" || len(req.IfMatch) > 0 || req.IfExists {
			return apierr.BadRequest("header If-None-Match on a write must be * and cannot be combined with If-Match")
		}
		req.IfNoneMatch = true
	}
	return nil
}

// idempotencyKey parses a write's Idempotency-Key, and its Tidal-Position into req.Born.
func (x *exchange) idempotencyKey(req *api.Request) (string, error) {
	keys := x.r.Header[api.HeaderIdempotency]
	known := x.r.Header[api.HeaderPosition]
	if len(keys) == 0 {
		if len(known) > 0 {
			return "", apierr.BadRequest("header %s requires an %s", api.HeaderPosition, api.HeaderIdempotency)
		}
		return "", nil
	}
	if len(keys) > 1 || keys[0] == "" {
		return "", apierr.BadRequest("header %s must appear once and have 1 to %d bytes", api.HeaderIdempotency, api.MaxIdem)
	}
	if len(known) > 0 {
		at, ok := api.ParsePosition(known[0])
		if !ok || len(known) > 1 {
			return "", apierr.BadRequest("header %s must be one position from an earlier response for this table, not %q", api.HeaderPosition, clip.Input(known[0]))
		}
		req.Born = at
	}
	return keys[0], nil
}

// observeRow reports a row request that was answered.
func (s *Server) observeRow(e Event) {
	s.o.Observe(e)
	s.o.Rows.Report(kv.Outcome{Code: e.Code, Took: e.Took, Cut: e.Cut, Limited: e.Limited})
}

// anyTag reports whether an If-None-Match header is "*" or lists the tag, by weak comparison.
func anyTag(lists []string, tag string) bool {
	if len(lists) == 1 && strings.TrimSpace(lists[0]) == "*" {
		return true
	}
	for _, list := range lists {
		for t := range strings.SplitSeq(list, ",") {
			t = strings.TrimSpace(t)
			if strings.TrimPrefix(t, "W/") == tag || t == strings.Trim(tag, `"`) {
				return true
			}
		}
	}
	return false
}
