package server

import (
	"context"
	"encoding/json"
	"net/http"
	"strconv"
	"time"

	"tidal/node/api"
	"tidal/node/internal/format/apierr"
	"tidal/node/internal/sys/quota"
	"tidal/node/kit/clip"
)

const (
	// eventBeat is the heartbeat interval of an idle stream.
	eventBeat = time.Second
	// eventTimeout is the time limit for a client to read a line.
	eventTimeout = 10 * time.Second
	// maxSubscribers is the maximum number of concurrent event subscribers. A client's share is 64.
	maxSubscribers = 85
)

// Watch provides table windows and events for monitoring.
type Watch interface {
	// Window returns a status with a page of the visible tables; nil stands for all. Its errors are *api.Error.
	Window(ctx context.Context, q api.TableQuery, visible func(table string) bool) (api.Status, error)
	// After returns the events after id, or all retained events if id is "". last is the id for the
	// next call, and more is closed when new events arrive. The error is an *api.Error.
	After(id string) (list []api.Event, last string, more <-chan struct{}, err error)
}

// window answers GET /cluster/status with a query.
func (x *exchange) window() error {
	values, err := x.query("sort", "filter", "offset", "limit", "follow")
	if err != nil {
		return err
	}
	q := api.TableQuery{Sort: values.Get("sort"), Filter: values.Get("filter"), Limit: api.MaxWindow}
	if q.Offset, err = number(values.Get("offset"), "offset", 0, 1<<30); err != nil {
		return err
	}
	if q.Limit, err = number(values.Get("limit"), "limit", q.Limit, api.MaxWindow); err != nil {
		return err
	}
	if id := values.Get("follow"); id != "" {
		q.Follow = new(api.TableID)
		if err = q.Follow.UnmarshalText([]byte(id)); err != nil {
			return apierr.BadRequest("query parameter follow: %v", err)
		}
	}
	s, err := x.s.o.Watch.Window(x.r.Context(), q, x.s.o.Rows.Visible(x.principal))
	if err != nil {
		return err
	}
	return x.json(http.StatusOK, s)
}

// number parses a query parameter in the range 0 to maximum.
func number(text, name string, fallback, maximum int) (int, error) {
	if text == "" {
		return fallback, nil
	}
	n, err := strconv.Atoi(text)
	if err != nil || n < 0 || n > maximum {
		return 0, apierr.BadRequest("query parameter %s is %q: want 0 to %d", name, clip.Input(text), maximum)
	}
	return n, nil
}

// events answers GET /cluster/events with one JSON object per line. Unless follow is false, it
// continues until the client disconnects or the node stops.
func (x *exchange) events() error {
	q, err := x.query("after", "follow")
	if err != nil {
		return err
	}
	follow := q.Get("follow")
	if follow != "" && follow != "true" && follow != "false" {
		return apierr.BadRequest("query parameter follow is %q: want true or false", clip.Input(follow))
	}
	list, last, more, err := x.s.o.Watch.After(q.Get("after"))
	if err != nil {
		return err
	}
	if follow != "false" {
		part := x.s.subscribers.For(quota.Holder{Client: x.principal})
		if !part.Try(1) {
			x.s.o.Rows.Meter().Refused(quota.Watches)
			return &api.Error{Code: api.CodeTooMany, Message: "too many clients follow the events of this node already", RetryAfter: time.Second}
		}
		defer part.Release()
	}
	h := x.w.Header()
	h.Set("Content-Type", "application/x-ndjson")
	h.Set("Cache-Control", "no-store")
	x.writeHeader(http.StatusOK)
	out := eventWriter{x: x, lines: json.NewEncoder(x.w), control: http.NewResponseController(x.w)}
	if x.r.Method == http.MethodHead || !out.write(list) || follow == "false" {
		return nil
	}
	return x.follow(&out, last, more)
}

func (x *exchange) follow(out *eventWriter, last string, more <-chan struct{}) error {
	beat := time.NewTicker(eventBeat)
	defer beat.Stop()
	for {
		var list []api.Event
		select {
		case <-more:
			next, id, again, err := x.s.o.Watch.After(last)
			if err != nil {
				return nil // too late for an error response
			}
			list = next
			last = id
			more = again
		case <-beat.C:
			list = []api.Event{{ID: last, Time: time.Now().UTC(), Node: x.s.o.Node, Kind: api.EventHeartbeat}}
		case <-x.s.drainStarted:
			return nil
		case <-x.r.Context().Done():
			return nil
		}
		if !out.write(list) {
			return nil
		}
	}
}

// eventWriter writes events with a deadline for each line.
type eventWriter struct {
	x       *exchange
	lines   *json.Encoder
	control *http.ResponseController
}

// write sends the events and reports success.
func (o *eventWriter) write(list []api.Event) bool {
	list = o.x.visibleEvents(list)
	for i := range list {
		// The call fails only on connections without deadlines.
		_ = o.control.SetWriteDeadline(time.Now().Add(eventTimeout))
		if err := o.lines.Encode(&list[i]); err != nil {
			return false
		}
	}
	return o.control.Flush() == nil
}
