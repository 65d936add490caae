package server

import (
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"net/http"
	"net/url"
	"runtime/debug"
	"slices"
	"strconv"
	"strings"
	"sync/atomic"
	"time"

	"tidal/node/api"
	"tidal/node/internal/format/apierr"
	"tidal/node/internal/rows/kv"
	"tidal/node/internal/rows/traffic"
	"tidal/node/internal/sys/answer"
	"tidal/node/kit/clip"
	"tidal/node/kit/duration"
)

const (
	// headerTimeout is the time limit for reading a request's header.
	headerTimeout = 10 * time.Second
	maxHeader     = 64 << 10 // bytes

	// responseTimeout is the time limit of a response that sets no deadlines of its own.
	responseTimeout = 5 * time.Minute

	// bodyChunk is the part of a body for which a client has kv.ChunkTimeout.
	bodyChunk = kv.LargeBody

	// statusClientLeft marks events of requests without a response, because the client disconnected or
	// the node stopped. It is never sent.
	statusClientLeft = 499
)

// exchange is one HTTP request and its response.
type exchange struct {
	s     *Server
	w     http.ResponseWriter
	r     *http.Request
	start time.Time

	param     string // table, node or roll in the path, still escaped
	rawKey    string // row key or lease in the path, still escaped
	principal api.Principal
	timeout   time.Duration // from Tidal-Timeout; 0: none
	expired   bool          // the client's certificate expired after the handshake

	rt            *route // nil for an unknown path
	route, method string // for the event
	needs         need
	status        int
	code          api.Code
	refusal       *api.Error  // nil unless the answer is an error
	object        []byte      // the body, if readJSON has read it
	bodyBegun     bool        // the node has asked for the request's body
	bodyRead      atomic.Bool // the request's body was read to its end
	hadUpload     bool        // the arrival of the body was a Transfer
	wrote         bool        // the response has begun
	answersFirst  bool        // the body of a refused request is drained after the response

	heartbeat *heartbeat // nil unless the client has asked for one

	record      *traffic.Request    // nil unless the request counts as traffic
	held        kv.Body             // of the request
	reservation *answer.Reservation // of the response; nil unless that may be large
	client      *answer.Client      // nil until a reservation needs it
	download    *Transfer           // nil unless the response is large
}

// finish turns a panic into an error response, and reports the request to Options.Observe.
func (x *exchange) finish() {
	if x.rt != nil && x.rt.awaited {
		defer x.s.end() // after Observe, so that a stopping node has counted the request
	}
	defer x.release()
	x.heartbeat.stop()
	failure := recover()
	if failure != nil {
		x.s.o.Log.Error("a handler panicked", "route", x.route, "method", x.method,
			"panic", fmt.Sprint(failure), "stack", string(debug.Stack()))
	}
	half := failure != nil && x.wrote
	// Without an abort, net/http would send 200 for a handler that wrote nothing.
	abort := half || x.status == statusClientLeft
	if failure != nil && !abort {
		x.fail(api.AsError(errPanic))
	}
	e := Event{Route: x.route, Method: x.method, Status: x.status, Code: x.code, Took: time.Since(x.start), Cut: half || x.aborted()}
	e.Limited = x.refusal != nil && x.refusal.Limited
	x.record.End(x.refusal)
	x.audit()
	if x.rt != nil && x.rt.counted {
		x.s.observeRow(e)
	} else {
		x.s.o.Observe(e)
	}
	if abort {
		panic(http.ErrAbortHandler) //nolint:forbidigo // net/http's way to abort a response
	}
}

var errPanic = errors.New("a handler panicked")

// fail writes an error response, unless the request was cancelled by a disconnect or a shutdown.
func (x *exchange) fail(err error) {
	if x.r.Context().Err() != nil && api.CodeOf(err) == "" {
		x.status = statusClientLeft
		return
	}
	e := api.AsError(err)
	kind := api.KindOf(e.Code)
	if kind.Code == api.CodeInternal && !errors.Is(err, e) {
		x.s.o.Log.Error("a request failed", "route", x.route, "method", x.method, "error", err)
	}
	x.code = e.Code
	x.refusal = e
	h := x.w.Header()
	h["Cache-Control"] = []string{"no-store"}
	if e.Code == api.CodeUnauthorized {
		h["Www-Authenticate"] = []string{`ClientCertificate realm="tidal"`}
	}
	if kind.Route {
		h.Set(api.HeaderRouteError, string(e.Code))
	}
	if e.Code == api.CodePreconditionFailed && e.At.Index != 0 {
		h.Set("ETag", api.ETag(e.At))
	}
	if e.RetryAfter > 0 {
		seconds := (e.RetryAfter + time.Second - 1) / time.Second
		h.Set("Retry-After", strconv.FormatInt(int64(seconds), 10))
	}
	body, err := json.Marshal(problemOf(e))
	if err != nil {
		x.s.o.Log.Error("cannot encode an error response", "error", err)
	}
	x.refuseBody(kind.Code)
	x.write(kind.Status, "application/problem+json", body)
	x.discardAfterAnswer()
}

func problemOf(e *api.Error) api.Problem {
	status := api.KindOf(e.Code).Status
	return api.Problem{
		Type: "about:blank", Title: http.StatusText(status), Status: status,
		Detail: e.Message, Code: e.Code, Hint: e.Hint, Owner: e.Owner, Cause: e.Cause,
	}
}

// json answers with a JSON document.
func (x *exchange) json(status int, v any) error {
	body, err := json.Marshal(v)
	if err != nil {
		return fmt.Errorf("encode the response: %w", err)
	}
	x.w.Header().Set("Cache-Control", "no-store")
	x.write(status, "application/json", append(body, '\n'))
	return nil
}

// write sends the answer, without its body if the method is HEAD.
func (x *exchange) write(status int, contentType string, body []byte) {
	h := x.w.Header()
	h["Content-Type"] = []string{contentType}
	h["Content-Length"] = []string{strconv.Itoa(len(body))}
	x.writeHeader(status)
	if x.r.Method == http.MethodHead {
		return
	}
	_ = x.send(body) // the client has disconnected or timed out, so it cannot be told
}

// writeHeader sends the status line and the headers.
func (x *exchange) writeHeader(status int) {
	x.heartbeat.stop()
	if x.s.draining.Load() { // the drain may have begun after the request
		nc, _ := x.r.Context().Value(connKey{}).(net.Conn)
		x.announceIfLast(x.s.conns.termsOf(nc, time.Now()), x.rt)
	}
	if x.s.closesAfterTransfers.Load() && x.r.ProtoMajor == 1 && x.carriesTransfer(status) {
		x.w.Header()["Connection"] = []string{"close"}
	}
	x.status = status
	x.wrote = true
	x.w.WriteHeader(status)
}

// names returns the table of the path and, for a row's path, its key.
func (x *exchange) names() (table, key string, err error) {
	if table, err = url.PathUnescape(x.param); err != nil {
		return "", "", apierr.BadRequest("the table's name in the path has a broken escape: %s", clip.Input(x.param))
	}
	if err = api.CheckTable(table); err != nil {
		return "", "", err
	}
	if key, err = url.PathUnescape(x.rawKey); err != nil {
		return "", "", apierr.BadRequest("the key in the path has a broken escape: write %% as %%25")
	}
	return table, key, nil
}

// query parses the query string, and refuses unknown and repeated parameters.
func (x *exchange) query(known ...string) (url.Values, error) {
	if x.r.URL.RawQuery == "" {
		return nil, nil
	}
	q, err := url.ParseQuery(x.r.URL.RawQuery)
	if err != nil {
		return nil, apierr.BadRequest("the query is not well formed: %s", clip.Input(x.r.URL.RawQuery))
	}
	for name, values := range q {
		switch {
		case !slices.Contains(known, name) && len(known) == 0:
			return nil, apierr.BadRequest("unknown query parameter %q: this endpoint takes none", clip.Input(name))
		case !slices.Contains(known, name):
			return nil, apierr.BadRequest("unknown query parameter %q: this endpoint takes %s", clip.Input(name), strings.Join(known, ", "))
		case len(values) > 1 && name != "exclude": // etcd's probes repeat it
			return nil, apierr.BadRequest("query parameter %q is given %d times", name, len(values))
		}
	}
	return q, nil
}

// parseTimeout returns the value of Tidal-Timeout, or 0 if the header is absent.
func (x *exchange) parseTimeout() (time.Duration, error) {
	given := x.r.Header[api.HeaderTimeout]
	switch {
	case len(given) == 0:
		return 0, nil
	case len(given) > 1:
		return 0, apierr.BadRequest("header %s is given %d times", api.HeaderTimeout, len(given))
	}
	d, err := duration.Parse(given[0])
	if err != nil || d <= 0 {
		return 0, &api.Error{
			Code:    api.CodeBadRequest,
			Message: fmt.Sprintf("header %s: %q is not a positive duration", api.HeaderTimeout, clip.Input(given[0])),
			Hint:    duration.Units,
		}
	}
	return d, nil
}
