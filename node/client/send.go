package client

import (
	"bytes"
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
	"slices"
	"strconv"
	"time"

	"tidal/node/api"
	"tidal/node/unstable/sleep"
)

const (
	// maxAnswer limits the size of a response. The status of a cluster with 10,000 tables takes a few MiB.
	maxAnswer = 64 << 20
	// retryPause is the delay before a retry if the response has no Retry-After.
	retryPause = 100 * time.Millisecond

	// A client with fewer than manyEndpoints may be behind a load balancer, which picks a node for each
	// connection. It makes balancedAttempts before it concludes that no node answers.
	manyEndpoints    = 3
	balancedAttempts = 5

	// A node answers a row request within 8 s, also without an owner. After maxSilence the connection is lost.
	maxSilence = 10 * time.Second
	// minSilence is the least time that a row request gets at its first node, so that it outlasts an election.
	minSilence = 2 * time.Second
	// slowUpload is the rate, in bytes a second, at which a body still arrives before its attempt is abandoned.
	slowUpload = 64 << 10
)

// call is one request of the API.
type call struct {
	method string
	path   string // escaped, with its query
	table  string // of a row request
	body   []byte
	header http.Header
	// idempotent marks a call that is safe to repeat, by nature or through its Idempotency-Key.
	idempotent    bool
	writes        bool
	proxied       bool          // of Client.Proxy
	timeout       time.Duration // replaces the client's timeout if it is longer, except for repeated refusals
	headerTimeout time.Duration // limit for the response header; 0: the call's timeout
}

// answer is an HTTP response.
type answer struct {
	status int
	header http.Header
	body   []byte
}

// do tries the endpoints in turn until a response is final, all are unreachable, or the timeout expires.
func (c *Client) do(ctx context.Context, q call) (*answer, error) {
	ctx, cancel := context.WithTimeout(ctx, max(c.o.Timeout, q.timeout))
	defer cancel()
	return c.doAfter(ctx, q, &attempts{writes: q.writes})
}

// doAfter is do, continuing from the earlier attempts in t.
func (c *Client) doAfter(ctx context.Context, q call, t *attempts) (*answer, error) {
	if c.o.Once {
		return c.attempt(ctx, q, t)
	}
	trying, stop := c.watchSlow(q)
	defer stop()
	if err := c.Choose(ctx); err != nil {
		return nil, err
	}
	route, first := c.route(), int(c.preferred.Load())
	for n, failingSince := 0, time.Now(); ; n++ {
		i := (first + n) % len(route)
		q.headerTimeout = attemptTimeout(ctx, q, n, len(route))
		trying(route[i], t.refusal)
		begun := time.Now()
		a, err := c.sendVerified(ctx, route[i], q)
		if err == nil {
			c.prefer(route, i)
			return a, nil
		}
		wait, again := t.failed(route[i], q, err)
		trying(route[i], t.refusal) // the wait may outlast slowAfter
		if len(t.silent) > 0 && len(t.silent)%len(route) == 0 {
			// No endpoint responded. A write whose outcome is unknown is retried until the timeout.
			again = again && (t.unknown != nil || t.mayReachAnotherNode(len(route)))
			wait = retryPause
		}
		if time.Since(begun) > DefaultTimeout {
			failingSince = time.Now() // no refusal takes that long: the work was interrupted
		}
		if !again || time.Since(failingSince) > c.o.Timeout || !sleepInTime(ctx, wait) {
			return nil, t.final(ctx, err)
		}
	}
}

// prefer makes later calls begin at an endpoint of a route, unless the route has changed.
func (c *Client) prefer(route []string, i int) {
	if now := c.route(); i < len(now) && now[i] == route[i] {
		c.preferred.Store(int64(i))
	}
}

// attemptTimeout limits attempt n of a call, from 0, so that one hung node or lost connection cannot use all of its
// time. 0 means no separate limit.
func attemptTimeout(ctx context.Context, q call, n, endpoints int) time.Duration {
	deadline, ok := ctx.Deadline()
	if !ok || !q.idempotent || q.timeout > 0 {
		return 0
	}
	left, row := time.Until(deadline), q.table != ""
	limit := left / time.Duration(endpoints-n%endpoints)
	if row && q.writes {
		limit = left // a write that is abandoned has an unknown outcome, so only silence ends it
	}
	if row {
		silence := maxSilence
		if n == 0 {
			silence = min(max(left/2, minSilence), maxSilence)
		}
		limit = min(limit, silence+time.Duration(len(q.body))*time.Second/slowUpload)
	}
	if limit == left {
		return 0
	}
	return max(limit, time.Millisecond)
}

// doJSON sends a call with a JSON body, and decodes the response into to unless that is nil.
func (c *Client) doJSON(ctx context.Context, q call, body, to any) error {
	var err error
	if q.body, err = json.Marshal(body); err != nil {
		return fmt.Errorf("write the request: %w", err)
	}
	a, err := c.do(ctx, q)
	if err != nil || to == nil {
		return err
	}
	return decode(a.body, to)
}

// callEndpoint makes one attempt at one endpoint and decodes the JSON response.
func (c *Client) callEndpoint(ctx context.Context, endpoint string, q call, to any) error {
	ctx, cancel := context.WithTimeout(ctx, max(c.o.Timeout, q.timeout))
	defer cancel()
	a, err := c.send(ctx, endpoint, q)
	if err != nil {
		return asUnreachable(endpoint, err)
	}
	return decode(a.body, to)
}

// attempt makes one attempt at the next endpoint in round-robin order, or at the owner.
func (c *Client) attempt(ctx context.Context, q call, t *attempts) (*answer, error) {
	endpoint := c.endpoints[uint64(c.preferred.Add(1))%uint64(len(c.endpoints))]
	endpoint = c.owners.endpoint(q.table, endpoint)
	a, err := c.send(ctx, endpoint, q)
	if c.o.Direct && q.table != "" {
		c.owners.learn(q.table, endpoint, a)
	}
	if err != nil {
		t.failed(endpoint, q, err)
		return nil, t.final(ctx, err)
	}
	return a, nil
}

// attempts records the failed attempts of a call.
type attempts struct {
	writes  bool
	unknown error            // of an attempt whose outcome is unknown
	refusal error            // the last error response
	silent  []*EndpointError // transport failures since the last response
}

// failed records a failed attempt, and returns the retry delay and whether to retry.
func (t *attempts) failed(endpoint string, q call, err error) (time.Duration, bool) {
	if silent, ok := errors.AsType[*transportError](err); ok {
		t.silent = append(t.silent, &EndpointError{Endpoint: endpoint, Err: silent.err})
		if silent.sent && q.writes {
			t.unknown = outcomeUnknown(t.silent[len(t.silent)-1])
		}
		return 0, !silent.sent || q.idempotent
	}
	t.silent, t.refusal = nil, err
	var e *api.Error
	if !errors.As(err, &e) {
		return 0, false
	}
	wait, kind := max(e.RetryAfter, retryPause), api.KindOf(e.Code)
	if q.proxied {
		wait = retryPause
	}
	switch {
	case q.proxied && e.Code == api.CodeNotFound: // another node may have a later release
		return wait, true
	case q.proxied && t.unknown == nil && (e.Code == api.CodeTooMany || e.Code == api.CodeDiskFull):
		return 0, false
	case e.Code == api.CodeTableFull && t.unknown == nil: // it lasts until somebody acts
		return 0, false
	case kind.Outcome == api.OutcomeNone:
		return wait, true
	case kind.Route && kind.Outcome == api.OutcomeUnknown:
		if q.writes {
			t.unknown = err
		}
		return wait, q.idempotent
	}
	return 0, false
}

// mayReachAnotherNode reports whether endpoints that have all failed are worth another round.
func (t *attempts) mayReachAnotherNode(endpoints int) bool {
	return endpoints < manyEndpoints && len(t.silent) < balancedAttempts &&
		slices.ContainsFunc(t.silent, func(e *EndpointError) bool {
			dns, lookup := errors.AsType[*net.DNSError](e.Err)
			return !errors.Is(e.Err, ErrTLS) && (!lookup || !dns.IsNotFound)
		})
}

// causes returns the first failure of each endpoint. A later one may only tell that the time ran out.
func (t *attempts) causes() (first []*EndpointError) {
	for _, e := range t.silent {
		if !slices.ContainsFunc(first, func(f *EndpointError) bool { return f.Endpoint == e.Endpoint }) {
			first = append(first, e)
		}
	}
	return first
}

// final is the call's error after the last attempt.
func (t *attempts) final(ctx context.Context, last error) error {
	var e *api.Error
	decided := errors.As(last, &e) && e.Outcome() == api.OutcomeDone
	switch {
	case decided:
		return last
	case t.unknown != nil:
		return t.unknown
	case errors.Is(ctx.Err(), context.Canceled):
		return ctx.Err()
	case len(t.silent) > 0 && t.refusal == nil:
		return &UnreachableError{Causes: t.causes()}
	case t.refusal != nil:
		return t.refusal
	}
	return last
}

// send makes one attempt at one endpoint. It returns a *transportError, an *api.Error, or another error if the response
// is not from tidal.
func (c *Client) send(ctx context.Context, endpoint string, q call) (*answer, error) {
	if c.follower != nil && q.idempotent {
		var release func()
		ctx, release = c.follower.whileHeard(ctx, endpoint)
		defer release()
	}
	a, err := c.exchange(ctx, endpoint, q)
	if c.renewer != nil && errors.Is(err, ErrTLS) {
		c.renewer.holder.Doubt()
	}
	if err == nil && a.status >= http.StatusBadRequest {
		return nil, refusal(endpoint, q.method, a)
	}
	return a, err
}

// exchange makes one HTTP round trip and returns the response, whatever its status. Errors are *transportError unless
// the request is invalid.
func (c *Client) exchange(ctx context.Context, endpoint string, q call) (*answer, error) {
	sent := false
	ctx, begun, end := withHeaderTimeout(ctx, q.headerTimeout)
	defer end()
	ctx = httptrace.WithClientTrace(ctx, &httptrace.ClientTrace{
		GotConn: func(httptrace.GotConnInfo) { sent = true },
	})
	req, err := http.NewRequestWithContext(ctx, q.method, endpoint+q.path, bytes.NewReader(q.body))
	if err != nil {
		return nil, fmt.Errorf("make a request for %s: %w", endpoint, err)
	}
	maps.Copy(req.Header, q.header)
	if deadline, ok := ctx.Deadline(); ok {
		left := time.Until(deadline)
		if q.headerTimeout > 0 {
			left = min(left, q.headerTimeout)
		}
		req.Header.Set(api.HeaderTimeout, timeoutHeader(left))
	}
	web := c.currentPool()
	defer c.releasePool(web)
	resp, err := web.http.Do(req)
	begun()
	if err != nil {
		if inner, ok := errors.AsType[*url.Error](err); ok {
			err = inner.Err // the caller adds the endpoint
		}
		if late, ok := errors.AsType[*timeoutError](context.Cause(ctx)); ok {
			err = late
		}
		if late, ok := errors.AsType[net.Error](err); ok && late.Timeout() && sent {
			web.http.CloseIdleConnections() // a lost machine leaves all its connections silent
		}
		return nil, (&transportError{err: err, sent: sent}).classify()
	}
	limit := int64(maxAnswer)
	if q.proxied {
		limit = maxProxiedAnswer
	}
	body, err := io.ReadAll(io.LimitReader(resp.Body, limit))
	if closeErr := resp.Body.Close(); err == nil {
		err = closeErr
	}
	if err != nil {
		return nil, &transportError{err: fmt.Errorf("the answer broke off: %w", err), sent: true}
	}
	return &answer{status: resp.StatusCode, header: resp.Header, body: body}, nil
}

// withHeaderTimeout returns a context that is cancelled after head, unless begun is called first; 0 means no limit. end
// releases the context.
func withHeaderTimeout(ctx context.Context, head time.Duration) (_ context.Context, begun, end func()) {
	if head == 0 {
		return ctx, func() {}, func() {}
	}
	ctx, cancel := context.WithCancelCause(ctx)
	t := time.AfterFunc(head, func() { cancel(&timeoutError{head}) })
	return ctx, func() { t.Stop() }, func() { cancel(nil) }
}

// timeoutHeader returns the timeout for the server. It is slightly below the client's, so that the server's error
// arrives in time.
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
	// A proxy that reports a failure of the node may have passed the request on.
	proxy := a.status >= http.StatusBadGateway && a.status <= http.StatusGatewayTimeout &&
		a.header.Get("Content-Type") != "application/problem+json" && a.header.Get(api.HeaderRouteError) == ""
	if method == http.MethodHead && !proxy {
		e.Message = endpoint + " answered " + status
		return e
	}
	var p api.Problem
	if err := json.Unmarshal(a.body, &p); err != nil || p.Code == "" {
		foreign := fmt.Errorf("%s answered %s, which is not a tidal response: %.200q", endpoint, status, a.body)
		if proxy {
			return &transportError{err: foreign, sent: true}
		}
		return foreign
	}
	e.Code, e.Message, e.Hint, e.Owner = p.Code, p.Detail, p.Hint, p.Owner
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

// sleepInTime waits for d. It returns false if ctx ends, or would end, first.
func sleepInTime(ctx context.Context, d time.Duration) bool {
	if deadline, ok := ctx.Deadline(); ok && time.Until(deadline) < d {
		return false
	}
	return sleep.For(ctx, d)
}
