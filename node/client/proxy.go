package client

import (
	"context"
	"encoding/hex"
	"fmt"
	"net/http"
	"time"

	"tidal/node/api"
	"tidal/node/internal/format/wire"
)

// maxProxiedAnswer has room for the largest answer of a history table.
const maxProxiedAnswer = 257 << 20

// Proxy sends a request that the front ends of `tidal proxy` have made, and leaves its position in req.Born. A write is
// applied once for its id. Refusals for overload or a full disk are returned at once.
//
// Deprecated: internal to tidal.
func (c *Client) Proxy(ctx context.Context, req *api.Request) (*api.Response, error) {
	q := call{
		method: http.MethodPost, path: "/v1/proxy/" + req.Table, table: req.Table,
		idempotent: true, writes: req.Op.Writes(), proxied: true, timeout: c.o.Timeout, // Options.Follow ends the attempt at a silent node
	}
	sent := *req
	if req.Op == api.OpBatch && req.IfNoneMatch { // a batch travels without conditions
		sent.IfNoneMatch = false
		q.path += "?import=true"
	}
	q.body = wire.AppendRequest(nil, &sent, time.Now())
	if q.writes && req.Op != api.OpRenew { // which does no harm if it is repeated
		q.header = rowHeader(&wire.ClientRequest{Request: api.Request{Born: req.Born}, Idem: hex.EncodeToString(req.ID[:])})
	}
	a, err := c.do(ctx, q)
	if err != nil {
		return nil, err
	}
	resp, err := wire.DecodeResponse(a.body)
	if err != nil {
		return nil, fmt.Errorf("read the answer: %w", err)
	}
	req.Born, _ = api.ParsePosition(a.header.Get(api.HeaderPosition)) // zero without the header
	return resp, nil
}
