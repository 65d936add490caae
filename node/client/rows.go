package client

import (
	"context"
	"crypto/rand"
	"fmt"
	"maps"
	"net/http"
	"net/url"
	"strconv"
	"time"

	"tidal/node/api"
	"tidal/node/internal/format/wire"
)

// Row is the result of a read.
type Row struct {
	Value   []byte // nil from Head
	Size    int64  // the size of the value in bytes, or -1 if it is unknown
	Version api.Version
	// Lag is set by a local read. It is the number of log entries that the replica lacks, or
	// api.UnknownLag.
	Lag   uint64
	Node  string // the node that responded
	Owner string // the owner that served the read; "" for a local read
	// Position is a position of the table that was committed before the response, or zero if unknown.
	Position api.Position
}

// ReadOptions are the options of a read.
type ReadOptions struct {
	Local bool // read the responding node's replica, which may be stale
}

// WriteOptions are the conditions, the expiry and the idempotency key of a write. If a condition
// fails, nothing is written and the error has code api.CodePreconditionFailed, with the row's
// current version in At.
type WriteOptions struct {
	IfMatch  []api.Version // only if the row's version is one of these
	IfExists bool          // only if the row exists; implied by IfMatch
	IfAbsent bool          // only if there is no such row

	// Key is the Idempotency-Key; by default a random one. Writes with the same key are applied
	// once, even across calls.
	Key string
	// Position makes retries with a Key safe after any delay, even across calls. Take it from a
	// response received before the first call, such as Row.Position. A retry that is too late to
	// deduplicate then fails with api.CodeOutcomeUnknown. If Position is zero, each call uses a
	// recent position, so a write that is repeated after more than 15 minutes may be applied twice.
	Position api.Position

	// TTL or Lease makes the row of a put expire, in a history table. A put with neither makes the
	// row permanent.
	TTL   time.Duration // rounded up to whole seconds, and to at least 2
	Lease api.LeaseID
}

// rowAnswer is the result of a row request, over HTTP or a stream.
type rowAnswer struct {
	api.Response

	position api.Position
	node     string
}

// Get reads a row. If there is none, the error's code is api.CodeRowNotFound.
func (c *Client) Get(ctx context.Context, table, key string, o ReadOptions) (Row, error) {
	return c.read(ctx, api.OpGet, table, key, o)
}

// Head reads a row without its value. If the row or the table is missing, the error's code is
// api.CodeRowNotFound.
func (c *Client) Head(ctx context.Context, table, key string, o ReadOptions) (Row, error) {
	return c.read(ctx, api.OpHead, table, key, o)
}

func (c *Client) read(ctx context.Context, op api.Op, table, key string, o ReadOptions) (Row, error) {
	r, err := c.row(ctx, &wire.ClientRequest{Request: api.Request{Op: op, Table: table, Key: key, Local: o.Local}}, nil)
	if err != nil {
		return Row{}, err
	}
	row := Row{
		Value:    r.Value,
		Size:     int64(r.Size),
		Version:  r.Version,
		Lag:      r.Lag,
		Node:     r.node,
		Owner:    r.Owner,
		Position: r.position,
	}
	if op == api.OpGet && row.Value == nil {
		row.Value = []byte{}
	}
	if o.Local {
		row.Owner = ""
	}
	return row, nil
}

// Put writes a row and returns its version.
func (c *Client) Put(ctx context.Context, table, key string, value []byte, o WriteOptions) (api.Version, error) {
	r, err := c.write(ctx, api.Request{Op: api.OpPut, Table: table, Key: key, Value: value}, o)
	return r.Version, err
}

// Delete removes a row. Deleting a missing row succeeds.
func (c *Client) Delete(ctx context.Context, table, key string, o WriteOptions) error {
	_, err := c.write(ctx, api.Request{Op: api.OpDelete, Table: table, Key: key}, o)
	return err
}

func (c *Client) write(ctx context.Context, req api.Request, o WriteOptions) (rowAnswer, error) { //nolint:gocritic // the copy becomes the outgoing request
	if o.Key == "" && !c.o.Once {
		o.Key = rand.Text()
	}
	req.IfMatch = o.IfMatch
	req.IfExists = o.IfExists && len(o.IfMatch) == 0
	req.IfNoneMatch = o.IfAbsent
	req.Born = o.Position
	var expiry http.Header
	if req.Op == api.OpPut {
		expiry = expiryHeader(&o)
	}
	return c.row(ctx, &wire.ClientRequest{Request: req, Idem: o.Key}, expiry)
}

// expiryHeader returns the headers of a put whose row expires, or nil.
func expiryHeader(o *WriteOptions) http.Header {
	if o.TTL == 0 && o.Lease == 0 {
		return nil
	}
	h := http.Header{}
	if o.TTL != 0 {
		h.Set(api.HeaderTTL, o.TTL.String())
	}
	if o.Lease != 0 {
		h.Set(api.HeaderLease, o.Lease.String())
	}
	return h
}

// row sends a row request.
func (c *Client) row(ctx context.Context, q *wire.ClientRequest, expiry http.Header) (r rowAnswer, err error) {
	ctx, cancel := c.limitCall(ctx, 0)
	defer cancel()
	if !q.Op.Writes() {
		return c.sendRow(ctx, q, expiry, &attempts{})
	}
	err = c.withPosition(ctx, q.Table, q.Born, func(at api.Position, t *attempts) (_ api.Position, failed error) {
		q.Born = at
		r, failed = c.sendRow(ctx, q, expiry, t)
		return r.position, failed
	})
	return r, err
}

// sendRow uses a stream if possible, and otherwise HTTP. Streams do not carry an expiry.
func (c *Client) sendRow(ctx context.Context, q *wire.ClientRequest, expiry http.Header, t *attempts) (rowAnswer, error) {
	if c.streams != nil && expiry == nil && fitsStream(q) {
		if r, done, err := c.streams.row(ctx, q, t); done {
			return r, err
		}
	}
	return c.rowByHTTP(ctx, q, expiry, t)
}

// fitsStream reports whether a request is within the API's limits. Larger ones use HTTP, to get the
// node's own error.
func fitsStream(q *wire.ClientRequest) bool {
	most := api.MaxValue
	if q.Op == api.OpBatch {
		most = api.MaxBatch
	}
	return len(q.Table) <= api.MaxTable && len(q.Key) <= api.MaxKey && len(q.Value) <= most &&
		len(q.Idem) <= api.MaxIdem && len(q.IfMatch) <= api.MaxTags
}

// rowByHTTP sends a row request over HTTP. t holds the earlier attempts.
func (c *Client) rowByHTTP(ctx context.Context, q *wire.ClientRequest, expiry http.Header, t *attempts) (r rowAnswer, err error) {
	path := rowPath(q.Table, q.Key)
	switch {
	case q.Op == api.OpBatch:
		path = rowsPath(q.Table)
	case q.Local:
		path += "?consistency=local"
	}
	t.unanswered = nil // stream failures do not count against the HTTP endpoints
	ask := call{
		method:     rowMethod(q.Op),
		path:       path,
		table:      q.Table,
		body:       q.Value,
		header:     rowHeader(q),
		idempotent: true,
		writes:     q.Op.Writes(),
	}
	maps.Copy(ask.header, expiry)
	a, err := c.doAfter(ctx, ask, t)
	if err != nil {
		return r, err
	}
	r.Value = a.body
	r.Size = len(a.body)
	r.Owner = a.header.Get(api.HeaderOwner)
	r.node = a.header.Get(api.HeaderNode)
	if q.Op == api.OpHead {
		r.Value = nil
		r.Size = -1
		if n, bad := strconv.Atoi(a.header.Get("Content-Length")); bad == nil {
			r.Size = n
		}
	}
	if r.Lag, err = lagOf(a.header, q.Local); err != nil {
		return r, err
	}
	r.position = a.position()
	switch q.Op {
	case api.OpDelete:
		return r, nil
	case api.OpBatch:
		var answer api.BatchAnswer
		err = decode(a.body, &answer)
		r.Version = answer.Version
		return r, err
	default:
	}
	if r.Version, err = api.ParseETag(a.header.Get("ETag")); err != nil {
		return r, fmt.Errorf("read the answer: %w", err)
	}
	return r, nil
}

// lagOf returns the replica lag from a read's response headers.
func lagOf(h http.Header, local bool) (uint64, error) {
	text := h.Get(api.HeaderLag)
	switch {
	case text == "" && local:
		return api.UnknownLag, nil
	case text == "":
		return 0, nil
	}
	lag, err := strconv.ParseUint(text, 10, 64)
	if err != nil {
		return 0, fmt.Errorf("read the answer: header %s: %w", api.HeaderLag, err)
	}
	return lag, nil
}

func rowMethod(op api.Op) string {
	switch op {
	case api.OpHead:
		return http.MethodHead
	case api.OpPut:
		return http.MethodPut
	case api.OpDelete:
		return http.MethodDelete
	case api.OpBatch:
		return http.MethodPost
	default:
		return http.MethodGet
	}
}

func rowHeader(q *wire.ClientRequest) http.Header {
	h := http.Header{}
	if q.Idem != "" {
		h.Set(api.HeaderIdempotency, q.Idem)
	}
	if q.Born.Index != 0 {
		h.Set(api.HeaderPosition, q.Born.String())
	}
	for _, v := range q.IfMatch {
		h.Add("If-Match", api.ETag(v))
	}
	if q.IfExists {
		h.Add("If-Match", "*")
	}
	if q.IfNoneMatch {
		h.Set("If-None-Match", "*")
	}
	return h
}

func rowPath(table, key string) string { return tablePath(table) + "/rows/" + url.PathEscape(key) }
