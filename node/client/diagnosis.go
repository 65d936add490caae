package client

import (
	"bufio"
	"context"
	"errors"
	"io"
	"net/http"
	"net/url"
	"strconv"
	"time"

	"tidal/node/api"
	"tidal/node/kit/progress"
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

const (
	// eventSilence is the read timeout of an event stream: a node sends a heartbeat each second.
	eventSilence = 3500 * time.Millisecond
	// maxEvent is the maximum size of an event, in bytes.
	maxEvent = 64 << 10
)

// Window returns one node's view of the cluster, with the tables that q selects. It does not retry.
func (c *Client) Window(ctx context.Context, endpoint string, q api.TableQuery) (api.Status, error) {
	v := url.Values{"offset": {strconv.Itoa(q.Offset)}, "limit": {strconv.Itoa(q.Limit)}}
	if q.Sort != "" {
		v.Set("sort", q.Sort)
	}
	if q.Filter != "" {
		v.Set("filter", q.Filter)
	}
	if q.Follow != nil {
		v.Set("follow", q.Follow.String())
	}
	var s api.Status
	return s, c.callEndpoint(ctx, endpoint, call{method: http.MethodGet, path: "/cluster/status?" + v.Encode()}, &s)
}

// Brief is LocalStatus without the list of tables.
func (c *Client) Brief(ctx context.Context, endpoint string) (api.LocalStatus, error) {
	var s api.LocalStatus
	return s, c.callEndpoint(ctx, endpoint, call{method: http.MethodGet, path: briefPath, anyCluster: true}, &s)
}

// Events streams a node's events, including heartbeats, to f. It starts after the given event id,
// or at the oldest retained event if the id is empty or unknown. It runs until ctx ends, the stream
// ends or a read times out, and never returns nil.
func (c *Client) Events(ctx context.Context, endpoint, after string, f func(api.Event)) error {
	limited, cancel := progress.WithTimeout(ctx, eventSilence)
	defer cancel()
	path := "/cluster/events"
	if after != "" {
		path += "?after=" + url.QueryEscape(after)
	}
	body, err := c.openBody(limited, endpoint, call{path: path})
	if err != nil {
		return err
	}
	defer func() { _ = body.Close() }() // discards the rest
	lines := bufio.NewScanner(body)
	lines.Buffer(nil, maxEvent)
	for lines.Scan() {
		progress.Note(limited)
		var e api.Event
		if err := decode(lines.Bytes(), &e); err != nil {
			return &EndpointError{Endpoint: endpoint, Err: err}
		}
		f(e)
	}
	if cause := context.Cause(ctx); cause != nil {
		return &EndpointError{Endpoint: endpoint, Err: cause}
	}
	if limited.Err() != nil {
		return &EndpointError{Endpoint: endpoint, Err: errSilentStream}
	}
	if err := lines.Err(); err != nil {
		return &EndpointError{Endpoint: endpoint, Err: err}
	}
	return &EndpointError{Endpoint: endpoint, Err: io.EOF}
}

var errSilentStream = errors.New("the stream of events is silent")
