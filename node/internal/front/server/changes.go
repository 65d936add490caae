package server

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/url"
	"strings"
	"time"

	"tidal/node/api"
	"tidal/node/internal/format/apierr"
	"tidal/node/internal/format/history"
	"tidal/node/internal/format/wire"
	"tidal/node/internal/rows/kv"
	"tidal/node/internal/rows/watch"
	"tidal/node/internal/sys/answer"
	"tidal/node/kit/clip"
)

const (
	// progressInterval is the interval at which an idle watch reports its version. Clients rely on it to notice a lost node.
	progressInterval = 5 * time.Second
	// watchEndTimeout is the time that a watch has for its last lines before its connection is closed.
	watchEndTimeout = 500 * time.Millisecond

	eventStream     = "text/event-stream"
	headerLastEvent = "Last-Event-Id"
)

// watchChanges answers GET /v1/tables/{table}/changes. It continues until the client leaves, the watch fails, or
// the client has to reconnect.
func (x *exchange) watchChanges() error {
	c, err := x.caller()
	if err != nil {
		return err
	}
	w, after, err := x.watchRequest()
	if err != nil {
		return err
	}
	x.reservation = x.s.o.Rows.Answers().Reserve(c.Holder())
	// A node that is cut off from the owner must not keep its clients from the changes that others can see.
	stream, err := x.s.o.Rows.Watch(c, watch.Options{Interval: progressInterval, Backlog: true, RequireOwner: true, Room: x.reservation})
	if err != nil {
		return err
	}
	defer stream.Close()
	ctx, release := x.s.o.Rows.WhileAllowed(x.r.Context(), c, api.RoleReader)
	defer release()
	if x.r.ProtoMajor == 1 {
		x.w.Header()["Connection"] = []string{"close"}
	}
	nc, _ := ctx.Value(connKey{}).(net.Conn)
	x.s.addWatch(nc, stream)
	if after, err = x.beginWatch(ctx, stream, c, w, after); err != nil {
		return err
	}
	x.record.Detach()
	out := x.newChangeWriter(ctx)
	x.writeHeader(http.StatusOK)
	if x.r.Method == http.MethodHead {
		return nil
	}
	out.progress(after)
	if err = out.follow(ctx, stream); api.CodeOf(err) != "" {
		out.problem(api.AsError(err))
	}
	return nil
}

// watchRequest parses the query and headers of a watch. The version is zero for a watch from now.
func (x *exchange) watchRequest() (w watch.Watch, after api.Version, err error) {
	q, err := x.query("prefix", "key", "after", "previous")
	if err != nil {
		return w, after, err
	}
	if w.Span, err = spanOf(q); err != nil {
		return w, after, err
	}
	w.Progress = true
	if w.Previous, err = boolean(q, "previous"); err != nil {
		return w, after, err
	}
	// A browser resumes with the header, and the URL of its first request.
	if id := x.r.Header.Get(headerLastEvent); id != "" {
		after, err = parseVersion("header Last-Event-ID", id)
	} else if q.Has("after") {
		after, err = parseVersion("query parameter after", q.Get("after"))
	}
	return w, after, err
}

// spanOf returns the span of a query's key or prefix.
func spanOf(q url.Values) (history.Span, error) {
	prefix := q.Get("prefix")
	key := q.Get("key")
	switch {
	case len(prefix) > api.MaxHistoryKey, len(key) > api.MaxHistoryKey, q.Has("key") && key == "":
		return history.Span{}, apierr.BadRequest("query parameters key and prefix have up to %d bytes, and key at least one", api.MaxHistoryKey)
	case key != "" && prefix != "":
		return history.Span{}, apierr.BadRequest("query parameters key and prefix exclude each other")
	case key != "":
		return history.Key(key), nil
	}
	return history.Prefix(prefix), nil
}

func parseVersion(part, text string) (api.Version, error) {
	v, err := api.ParseETag(text)
	if err != nil || v.Table == 0 {
		return v, &api.Error{
			Code: api.CodeBadRequest, Message: fmt.Sprintf("%s: %q is not a version", part, clip.Input(text)),
			Hint: "send back the version of a row, a page, a transaction or a line of a watch, as 2-1f3",
		}
	}
	return v, nil
}

// boolean parses a query parameter whose default is false.
func boolean(q url.Values, name string) (bool, error) {
	text := q.Get(name)
	if q.Has(name) && text != "true" && text != "false" {
		return false, apierr.BadRequest("query parameter %s is %q: want true or false", name, clip.Input(text))
	}
	return text == "true", nil
}

// beginWatch creates the watch, and returns the version that it begins after.
func (x *exchange) beginWatch(ctx context.Context, stream *watch.Stream, c kv.Caller, w watch.Watch, after api.Version) (api.Version, error) {
	limited := ctx
	cancel := func() {}
	if x.timeout > 0 {
		limited, cancel = context.WithDeadline(ctx, x.deadline())
	}
	defer cancel()
	after, err := x.s.o.Rows.WatchStart(limited, c, after)
	if err != nil {
		return after, err
	}
	w.Start = int64(after.Index) + 1
	if err = stream.Add(limited, 1, w); err != nil {
		return after, err
	}
	n, err := stream.Next(ctx)
	switch {
	case err != nil:
		return after, err
	case n.Header.Table != after.Table:
		return after, &api.Error{Code: api.CodeTableNotFound, Message: "the table " + c.Table + " was dropped while the request was on its way"}
	}
	return after, n.Err
}

// follow writes the notices of a stream with one watch. It returns an *api.Error if the client should learn the cause
// of the end.
func (o *changeWriter) follow(ctx context.Context, stream *watch.Stream) error {
	for o.flush() {
		n, err := o.await(ctx, stream)
		switch {
		case errors.Is(err, io.EOF):
			return nil
		case err != nil:
			return err
		}
		switch n.Kind {
		case watch.Events:
			o.x.reservation.Encode(ctx, o.x.reservation.Bytes())
			o.events(&n)
		case watch.Progress:
			o.progress(kv.Version(n.Header.Table, n.Header.Revision))
		case watch.Compacted:
			return kv.Compacted(n.Header.Table, n.Floor)
		default:
			return n.Err
		}
	}
	return nil
}

// await returns the next notice. Until then, a client that has asked for heartbeats gets empty lines, unless the node is cut off.
func (o *changeWriter) await(ctx context.Context, stream *watch.Stream) (watch.Notice, error) {
	if x := o.x; x.heartbeat != nil {
		beats := startHeartbeat(wire.WatchHeartbeatEvery, func() {
			if !x.s.isApart() {
				expectRead(x.w)
				_, _ = io.WriteString(x.w, "\n") // the next line meets any failure too
				_ = http.NewResponseController(x.w).Flush()
			}
		})
		defer beats.stop()
	}
	return stream.Next(ctx)
}

// accepts reports whether the Accept header names a media type.
func (x *exchange) accepts(mediaType string) bool {
	return strings.Contains(strings.Join(x.r.Header["Accept"], ","), mediaType)
}

// watching is the occupant of a connection that serves a watch, and nothing after it.
type watching struct {
	plainRequests

	nc     net.Conn
	stream *watch.Stream
}

func (s *Server) addWatch(nc net.Conn, stream *watch.Stream) {
	s.conns.mu.Lock()
	defer s.conns.mu.Unlock()
	entry := s.conns.open[nc]
	if entry == nil {
		return
	}
	entry.occupant = watching{nc: nc, stream: stream}
	if s.draining.Load() || entry.stale {
		entry.occupant.leave(nodeDrains)
	}
}

func (watching) traits() traits { return traits{endless: true, tellsCause: true} }

// leave ends the watch with an error, or else after the changes that the node has and a last report of progress. A
// client that does not read them is cut off.
func (w watching) leave(why reason) {
	switch why {
	case nodeDrains, connStale:
	case certExpired:
		w.stream.End(errExpired())
	case certUntrusted:
		w.stream.End(errUntrusted())
	default:
		return
	}
	w.stream.Finish()
	time.AfterFunc(watchEndTimeout, func() { abort(w.nc) })
}

func errUntrusted() error {
	return &api.Error{
		Code: api.CodeUnauthorized, Message: "the client certificate of this connection is revoked, or its issuer is not trusted any more",
		Hint: "connect again with a new one",
	}
}

// changeWriter writes the lines of a watch, as NDJSON or as server-sent events. After a failed write it does nothing.
type changeWriter struct {
	x   *exchange
	out *answer.Writer
	sse bool
}

func (x *exchange) newChangeWriter(ctx context.Context) *changeWriter {
	x.trackClient() // small events can fill the buffers before a large one
	o := &changeWriter{x: x, sse: x.accepts(eventStream)}
	o.out = x.reservation.NewWriter(ctx, o.send)
	h := x.w.Header()
	h.Set("Content-Type", ndjson)
	if o.sse {
		h.Set("Content-Type", eventStream)
	}
	h.Set("Cache-Control", "no-store")
	return o
}

func (o *changeWriter) send(part []byte, last bool) error {
	expectRead(o.x.w) // the server's own deadline would end a long watch
	err := o.x.send(part)
	if err != nil || !last {
		return err
	}
	return http.NewResponseController(o.x.w).Flush()
}

// flush sends what was written and gives back its memory. It reports whether all writes have succeeded.
func (o *changeWriter) flush() bool {
	defer o.x.reservation.Release()
	return o.out.Flush() == nil
}

// begin starts the line of a version. event is its type as a server-sent event; "" is the default, message.
func (o *changeWriter) begin(event string, v api.Version) {
	if o.sse {
		if event != "" {
			o.out.Text("event: " + event + "\n")
		}
		o.out.Text("id: " + v.String() + "\ndata: ")
	}
	o.out.Text(`{"version":"` + v.String() + `","changes":[`)
}

func (o *changeWriter) end(rest string) {
	o.out.Text(rest + "\n")
	if o.sse {
		o.out.Text("\n")
	}
}

func (o *changeWriter) progress(v api.Version) {
	o.begin("progress", v)
	o.end("]}")
}

// events writes a line for each revision. It encodes one change at a time, because a revision can be very large.
func (o *changeWriter) events(n *watch.Notice) {
	for i := range n.Events {
		e := &n.Events[i]
		if i == 0 || e.Row.Modified != n.Events[i-1].Row.Modified {
			o.begin("", kv.Version(n.Header.Table, e.Row.Modified))
		} else {
			o.out.Text(",")
		}
		change, _ := kv.ChangeOf(n.Header.Table, e).MarshalJSON() // never fails
		o.out.Bytes(change)
		if o.out.Failed() {
			return
		}
		if i == len(n.Events)-1 || e.Row.Modified != n.Events[i+1].Row.Modified {
			o.end("]}")
		}
	}
}

// problem writes the last line of a watch that has failed.
func (o *changeWriter) problem(e *api.Error) {
	body, err := json.Marshal(problemOf(e))
	if err != nil {
		return
	}
	if o.sse {
		o.out.Text("event: problem\ndata: ") // a browser has its own event called error
	}
	o.out.Text(`{"error":` + string(body))
	o.end("}")
	o.flush()
}
