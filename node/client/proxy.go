package client

import (
	"context"
	"encoding/hex"
	"fmt"
	"net/http"
	"strconv"
	"time"

	"tidal/node/api"
	"tidal/node/internal/format/wire"
)

// maxProxiedAnswer suffices for the largest answer of a history table.
const maxProxiedAnswer = 257 << 20

// renewalHedge is the time for which a lease renewal waits for one node before it also asks the
// next. It is short because the proxy does not know the lease's TTL, which may be only a few
// seconds.
const renewalHedge = 500 * time.Millisecond

// Proxy sends the request req on behalf of `tidal proxy`, and stores the table position from the
// response in req.Born. Writes with the same req.ID are applied only once. If a node refuses the
// request because of overload or a full disk, Proxy returns that error at once.
//
// Deprecated: internal to tidal.
func (c *Client) Proxy(ctx context.Context, req *api.Request) (*api.Response, error) {
	q := call{
		method:     http.MethodPost,
		path:       "/v1/proxy/" + req.Table,
		table:      req.Table,
		idempotent: true,
		writes:     req.Op.Writes(),
		proxied:    true,
		timeout:    c.o.Timeout, // only silence ends an attempt
	}
	sent := *req
	// The encoding of a batch has no conditions, so this one goes into the URL.
	if req.Op == api.OpBatch && req.IfNoneMatch {
		sent.IfNoneMatch = false
		q.path += "?import=true"
	}
	q.body = wire.AppendRequest(nil, &sent, time.Now())
	a, err := c.sendProxied(ctx, q, req)
	if err != nil {
		return nil, err
	}
	resp, err := wire.DecodeResponse(a.body)
	if err != nil {
		return nil, fmt.Errorf("read the answer: %w", err)
	}
	req.Born = a.position()
	return resp, nil
}

// reserveAnswer waits until the proxy's memory budget has room for a response. It is called before
// the body is read.
func reserveAnswer(ctx context.Context, resp *http.Response) error {
	reserve, ok := ctx.Value(wire.ReserverKey{}).(wire.Reserver)
	if !ok || resp.StatusCode != http.StatusOK {
		return nil
	}
	memory, _ := strconv.Atoi(resp.Header.Get(wire.HeaderAnswerMemory)) // 0 without the header
	return reserve(ctx, max(memory, int(resp.ContentLength)))
}

func (c *Client) sendProxied(ctx context.Context, q call, req *api.Request) (*answer, error) {
	switch {
	case req.Op == api.OpRenew: // a renewal is safe to apply several times
		limited, cancel := c.limitCall(ctx, 0)
		defer cancel()
		a, _, err := c.hedge(limited, q, renewalHedge)
		return a, err
	case q.writes:
		q = c.keyed(q, BatchOptions{Key: hex.EncodeToString(req.ID[:]), Position: req.Born})
	}
	return c.do(ctx, q)
}
