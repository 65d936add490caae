package server

import (
	"context"
	"net/http"
	"net/url"
	"strconv"
	"strings"
	"time"

	"tidal/node/api"
	"tidal/node/internal/format/apierr"
	"tidal/node/internal/rows/kv"
	"tidal/node/kit/clip"
	"tidal/node/kit/duration"
)

// readLog answers GET /v1/tables/{table}/log.
func (x *exchange) readLog() error {
	c, err := x.caller()
	if err != nil {
		return err
	}
	query, err := x.logQuery()
	if err != nil {
		return err
	}
	ctx, cancel := x.rowContext()
	defer cancel()
	page, err := x.s.o.Rows.Log(x.reserving(ctx, c.Table), c, query)
	if err != nil {
		return err
	}
	x.reservation.Encode(ctx, x.reservation.Bytes())
	return x.json(http.StatusOK, page)
}

func (x *exchange) logQuery() (query kv.LogQuery, _ error) {
	q, err := x.query("prefix", "key", "after", "keys_only")
	if err != nil {
		return query, err
	}
	if query.Span, err = spanOf(q); err != nil {
		return query, err
	}
	if query.KeysOnly, err = boolean(q, "keys_only"); err != nil || !q.Has("after") {
		return query, err
	}
	version, changes, within := strings.Cut(q.Get("after"), ".")
	n, err := strconv.ParseUint(changes, 10, 32)
	if within && err != nil {
		return query, apierr.BadRequest("query parameter after: %q is neither a version nor the field next of a page", clip.Input(q.Get("after")))
	}
	query.After.Changes = uint32(n)
	query.After.Version, err = parseVersion("query parameter after", version)
	return query, err
}

// readMoment answers GET /v1/tables/{table}/moment.
func (x *exchange) readMoment() error {
	c, err := x.caller()
	if err != nil {
		return err
	}
	q, err := x.query("time", "age")
	if err != nil {
		return err
	}
	at, err := timeOf(q, x.start)
	if err != nil {
		return err
	}
	ctx, cancel := x.rowContext()
	defer cancel()
	moment, err := x.s.o.Rows.Moment(ctx, c, at)
	if err != nil {
		return err
	}
	return x.json(http.StatusOK, moment)
}

// timeOf returns the time that a query names.
func timeOf(q url.Values, now time.Time) (time.Time, error) {
	if q.Has("time") == q.Has("age") {
		return time.Time{}, apierr.BadRequest("the request needs one of the query parameters time and age")
	}
	if q.Has("time") {
		at, err := time.Parse(time.RFC3339, q.Get("time"))
		if err != nil {
			return at, apierr.BadRequest("query parameter time: %q is not a time such as 2027-01-12T14:05:00Z; write + as %%2B", clip.Input(q.Get("time")))
		}
		return at, nil
	}
	age, err := duration.Parse(q.Get("age"))
	if err != nil || age < 0 {
		return time.Time{}, &api.Error{Code: api.CodeBadRequest, Message: "query parameter age: " + strconv.Quote(clip.Input(q.Get("age"))) + " is not a duration", Hint: duration.Units}
	}
	return now.Add(-age), nil
}

// compact answers a compaction.
func (x *exchange) compact() error {
	caller, err := x.caller()
	if err != nil {
		return err
	}
	to, err := readJSON[api.Compact](x, maxOrder, "the compaction")
	if err != nil {
		return err
	}
	ctx, cancel := x.adminContext()
	defer cancel()
	done, err := x.s.o.Rows.CompactTo(ctx, caller, to.Version)
	if err != nil {
		return err
	}
	return x.json(http.StatusOK, done)
}

// Revisions remembers how far the names of dropped tables have come. Its errors are *api.Error.
type Revisions interface {
	Reached() []api.Reached
	Reach(ctx context.Context, all []api.Reached) error
}

// maxReached is the limit of the body of POST /v1/cluster/revisions.
const maxReached = 256 << 10

// listReached answers GET /v1/cluster/revisions.
func (x *exchange) listReached() error {
	if _, err := x.query(); err != nil {
		return err
	}
	all := append([]api.Reached{}, x.s.o.Revisions.Reached()...)
	return x.json(http.StatusOK, api.ReachedList{Reached: visible(x, all, func(r *api.Reached) string { return r.Table })})
}

// reach answers POST /v1/cluster/revisions.
func (x *exchange) reach() error {
	list, err := readJSON[api.ReachedList](x, maxReached, "the revisions")
	if err != nil {
		return err
	}
	if err = list.Check(); err != nil {
		return err
	}
	return x.confirmChange(func(ctx context.Context) error { return x.s.o.Revisions.Reach(ctx, list.Reached) })
}
