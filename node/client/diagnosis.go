package client

import (
	"context"
	"net/http"
	"net/url"
	"strconv"
	"time"

	"tidal/node/api"
)

// Traffic returns statistics of the requests that clients have sent to the node at endpoint. Use
// api.Traffic.Add to sum the results of several nodes.
func (c *Client) Traffic(ctx context.Context, endpoint string) (t api.Traffic, err error) {
	err = c.callEndpoint(ctx, endpoint, call{method: http.MethodGet, path: "/v1/node/traffic"}, &t)
	return t, err
}

// KeyUsage reports what fills a table, and which keys are hot. It reads a whole replica, which may
// take minutes.
func (c *Client) KeyUsage(ctx context.Context, table string, q api.KeyUsageQuery) (usage api.KeyUsage, _ error) {
	query := url.Values{"depth": {strconv.Itoa(q.Depth)}, "separator": {q.Separator}}
	a, err := c.do(ctx, call{
		method:     http.MethodGet,
		path:       tablePath(table) + "/usage?" + query.Encode(),
		idempotent: true,
		timeout:    15 * time.Minute,
	})
	if err == nil {
		err = decode(a.body, &usage)
	}
	return usage, err
}

// Fetch sends a GET request for path to the node at endpoint, and returns the body of the response.
// It is for paths such as /metrics, for which Client has no method. It does not retry, and only ctx
// limits its time.
func (c *Client) Fetch(ctx context.Context, endpoint, path string) ([]byte, error) {
	a, err := c.send(ctx, endpoint, call{method: http.MethodGet, path: path})
	if err != nil {
		return nil, asUnreachable(endpoint, err)
	}
	return a.body, nil
}
