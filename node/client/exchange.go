package client

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"net"
	"net/http"
	"net/http/httptrace"
	"net/url"
	"strconv"
	"time"

	"tidal/node/api"
	"tidal/node/internal/format/wire"
	"tidal/node/kit/dialer"
	"tidal/node/kit/fault"
	"tidal/node/kit/looking"
	"tidal/node/kit/progress"
)

// sendVerified is like send, but first verifies that the endpoint's release is not too old.
// If the attempt fails without an API error, later calls avoid the endpoint.
func (c *Client) sendVerified(ctx context.Context, endpoint string, q call) (a *answer, err error) {
	q.cluster = cmp.Or(q.cluster, c.nodes.Cluster())
	if err = c.checkRelease(ctx, endpoint, &q); err == nil {
		a, err = c.send(ctx, endpoint, q)
	}
	if err != nil && api.CodeOf(err) == "" && ctx.Err() == nil {
		c.nodes.Avoid(endpoint)
	}
	return a, err
}

// send makes one attempt at one endpoint. It returns a *transportError, a *ChangedClusterError, an
// *api.Error, or another error if the response is not from tidal.
func (c *Client) send(ctx context.Context, endpoint string, q call) (*answer, error) {
	a, err := c.exchange(ctx, endpoint, q)
	if err != nil {
		return nil, err
	}
	hasWantedPosition := q.forPosition && a.position().Index != 0
	if a.status < http.StatusBadRequest || hasWantedPosition {
		return a, nil
	}
	return nil, refusal(endpoint, q.method, a)
}

// exchange makes one HTTP round trip and returns the response, whatever its status. Errors are
// those of open.
func (c *Client) exchange(ctx context.Context, endpoint string, q call) (*answer, error) {
	web := c.currentPool()
	defer c.releasePool(web)
	resp, err := c.open(ctx, web, endpoint, &q)
	if err != nil {
		return nil, err
	}
	limit := int64(maxAnswer)
	if q.proxied {
		limit = maxProxiedAnswer
		if err = reserveAnswer(ctx, resp); err != nil {
			_ = resp.Body.Close() // the answer is dropped
			return nil, err
		}
	}
	body, err := io.ReadAll(io.LimitReader(resp.Body, limit))
	if closeErr := resp.Body.Close(); err == nil {
		err = closeErr
	}
	if err != nil {
		return nil, &transportError{err: fmt.Errorf("the answer broke off after %d bytes: %w", len(body), err), sent: true}
	}
	return &answer{status: resp.StatusCode, header: resp.Header, body: body}, nil
}

// open sends a request, and returns its response with the body unread. It returns a *transportError
// or a *ChangedClusterError, unless the request is invalid.
func (c *Client) open(ctx context.Context, web *pool, endpoint string, q *call) (*http.Response, error) {
	beats := c.nodes.SendsHeartbeats(endpoint)
	sent := false
	ctx, g := c.guard(ctx, endpoint, q, beats)
	ctx = httptrace.WithClientTrace(ctx, &httptrace.ClientTrace{
		GetConn: func(string) {
			// If a used connection breaks, net/http itself sends a request with an Idempotency-Key
			// again, and reports only how that second copy fares.
			if sent && q.header.Get(api.HeaderIdempotency) != "" {
				q.attempts.noteLostAnswer(endpoint)
			}
		},
		GotConn: func(httptrace.GotConnInfo) {
			sent = true
			g.connected(q.anyCluster)
		},
		TLSHandshakeStart: g.transfer.advance,
		Got1xxResponse:    g.heartbeat,
	})
	req, err := c.newRequest(ctx, endpoint, q, beats)
	if err != nil {
		g.end()
		return nil, err
	}
	if g.uploads {
		req.Body = uploadBody{ReadCloser: req.Body, g: g}
	}
	through := web.http
	if q.newConnection {
		through = web.unpooled
	}
	resp, err := through.Do(req)
	if err != nil {
		defer g.end()
		g.transfer.fail()
		return nil, c.explainFailure(ctx, through, err, sent)
	}
	resp.Body = g.body(resp, cmp.Or(q.bodyGap, answerGap))
	c.nodes.Observe(endpoint, resp)
	if resp.StatusCode == http.StatusMisdirectedRequest && q.cluster != nil {
		_ = resp.Body.Close()           // only the header is needed
		web.http.CloseIdleConnections() // behind a load balancer, a new connection may reach another node
		c.nodes.Avoid(endpoint)
		return nil, foreignClusterError(endpoint, q.cluster, resp.Header)
	}
	return resp, nil
}

// newRequest builds the HTTP request of an attempt. It sets q.cluster to the client's cluster if
// that field is nil.
func (c *Client) newRequest(ctx context.Context, endpoint string, q *call, beats bool) (*http.Request, error) {
	req, err := http.NewRequestWithContext(ctx, q.method, endpoint+q.path, bytes.NewReader(q.body))
	if err != nil {
		return nil, fmt.Errorf("make a request for %s: %w", endpoint, err)
	}
	isLarge := len(q.body) >= largeUpload
	deadline, ok := progress.Deadline(ctx)
	// The node's timeout includes the upload. So for a large body, send only a fixed deadline, and
	// not one that progress would extend.
	if isLarge {
		deadline, ok = ctx.Deadline()
	}
	if ok && q.bodyGap == 0 {
		left := time.Until(deadline)
		if q.headerTimeout > 0 && !beats && !isLarge {
			left = min(left, q.headerTimeout)
		}
		req.Header.Set(api.HeaderTimeout, timeoutHeader(left))
	}
	maps.Copy(req.Header, q.header)
	if looking.IsMarked(ctx) {
		req.Header.Set(looking.Header, looking.HeaderValue)
	}
	if !c.o.Once {
		req.Header[wire.HeaderKeepAlive] = []string{wire.KeepAliveWanted}
	}
	q.cluster = cmp.Or(q.cluster, c.nodes.Cluster())
	if q.cluster != nil && !q.anyCluster {
		req.Header[api.HeaderCluster] = q.cluster.Header
	}
	return req, nil
}

// explainFailure returns the *transportError of a request that has got no response.
func (c *Client) explainFailure(ctx context.Context, through *http.Client, err error, sent bool) error {
	if inner, ok := errors.AsType[*url.Error](err); ok {
		err = inner.Err // the caller adds the endpoint
	}
	if late, ok := errors.AsType[*timeoutError](context.Cause(ctx)); ok {
		err = late
	}
	if late, ok := errors.AsType[net.Error](err); ok && late.Timeout() && sent {
		through.CloseIdleConnections() // a lost machine leaves all its connections silent
	}
	failure := (&transportError{err: err, sent: sent}).classify()
	if c.renewer != nil && errors.Is(failure, ErrTLS) {
		c.renewer.holder.Doubt()
	}
	return failure
}

// timeoutHeader returns the timeout for the server. It is slightly below the client's, so that the
// server's error arrives in time.
func timeoutHeader(left time.Duration) string {
	return serverTimeout(left).Round(time.Millisecond).String()
}

func serverTimeout(left time.Duration) time.Duration {
	left -= min(left/10, 250*time.Millisecond)
	return max(left, time.Millisecond)
}

// refusal decodes an error response.
func refusal(endpoint, method string, a *answer) error {
	e := &api.Error{Code: headCode(a)}
	status := fmt.Sprintf("%d %s", a.status, http.StatusText(a.status))
	if seconds, err := strconv.Atoi(a.header.Get("Retry-After")); err == nil && seconds > 0 {
		e.RetryAfter = time.Duration(seconds) * time.Second
	}
	if v, err := api.ParseETag(a.header.Get("ETag")); err == nil {
		e.At = v
	}
	// A reverse proxy that answers 502, 503 or 504 may have forwarded the request to the node, so
	// the request counts as sent.
	isGatewayError := a.status >= http.StatusBadGateway && a.status <= http.StatusGatewayTimeout
	isFromNode := a.header.Get("Content-Type") == "application/problem+json" || a.header.Get(api.HeaderRouteError) != ""
	proxy := isGatewayError && !isFromNode
	if method == http.MethodHead && !proxy {
		e.Message = endpoint + " answered " + status
		return e
	}
	var p api.Problem
	if err := json.Unmarshal(a.body, &p); err != nil || p.Code == "" {
		foreign := fmt.Errorf("%s answered %s, which is not a tidal response: %.200q", endpoint, status, a.body)
		// Go's HTTP server answers so before any handler runs, with no other sign than its words.
		if bytes.Contains(a.body, []byte("HTTP request to an HTTPS server")) {
			foreign = fault.Mark(foreign, dialer.ErrServerWantsTLS)
		}
		if proxy {
			return &transportError{err: foreign, sent: true}
		}
		return foreign
	}
	e.Code = p.Code
	e.Message = p.Detail
	e.Hint = p.Hint
	e.Owner = p.Owner
	e.Cause = p.Cause
	explainOlderRelease(endpoint, e)
	return e
}

// headCode guesses the code of an answer to HEAD, which has no body.
func headCode(a *answer) api.Code {
	if code := a.header.Get(api.HeaderRouteError); code != "" {
		return api.Code(code)
	}
	switch a.status {
	case http.StatusNotFound:
		return api.CodeRowNotFound
	case http.StatusBadRequest:
		return api.CodeBadRequest
	case http.StatusUnauthorized:
		return api.CodeUnauthorized
	case http.StatusForbidden:
		return api.CodeForbidden
	case http.StatusTooManyRequests:
		return api.CodeTooMany
	}
	return api.CodeInternal
}
