package server

import (
	"bytes"
	"context"
	"errors"
	"net/http"
	"runtime/pprof"
	"slices"
	"strings"
	"time"

	"tidal/node/api"
	"tidal/node/internal/format/apierr"
	"tidal/node/kit/clip"
	"tidal/node/kit/sleep"
)

const (
	defaultProfileSeconds = 10
	maxProfileSeconds     = 60
)

// Diagnosis answers the questions of who and what causes trouble.
type Diagnosis interface {
	// Traffic returns that of one client, or of all if the name is "".
	Traffic(client string) api.Traffic
	// KeyUsage may take minutes. Its errors are *api.Error, unless ctx has ended.
	KeyUsage(ctx context.Context, client api.Principal, table string, q api.KeyUsageQuery) (api.KeyUsage, error)
	// RecentLog returns the end of the log, without the keys of rows.
	RecentLog() string
	// Configuration returns the value of each key.
	Configuration() string
}

// traffic answers GET /v1/node/traffic.
func (x *exchange) traffic() error {
	if _, err := x.query(); err != nil {
		return err
	}
	only := ""
	if x.confined() {
		only = x.principal.Name
	}
	report := x.s.o.Diagnosis.Traffic(only)
	report.Connections = x.s.conns.byClient(only)
	return x.json(http.StatusOK, report)
}

// keyUsage answers GET /v1/tables/{table}/usage.
func (x *exchange) keyUsage() error {
	name, _, err := x.names()
	if err != nil {
		return err
	}
	values, err := x.query("depth", "separator")
	if err != nil {
		return err
	}
	q := api.KeyUsageQuery{Separator: values.Get("separator")}
	if q.Depth, err = number(values.Get("depth"), "depth", 1, api.MaxUsageDepth); err != nil {
		return err
	}
	if len(q.Separator) > api.MaxUsageSeparator {
		return apierr.BadRequest("query parameter separator has %d bytes: the limit is %d", len(q.Separator), api.MaxUsageSeparator)
	}
	x.record.Detach()
	var usage api.KeyUsage
	err = x.untilDrain(checkTimeout, func(ctx context.Context) (failed error) {
		usage, failed = x.s.o.Diagnosis.KeyUsage(ctx, x.principal, name, q)
		return failed
	})
	if err != nil {
		return err
	}
	return x.json(http.StatusOK, usage)
}

// untilDrain runs work that can take minutes, and that a stopping node therefore cancels.
func (x *exchange) untilDrain(limit time.Duration, work func(context.Context) error) error {
	ctx, cancel := x.contextWithin(limit)
	defer cancel()
	go x.s.onDrain(ctx, cancel) // ends with ctx
	err := work(ctx)
	expectRead(x.w) // the work may have outlasted the server's own deadline
	switch {
	case x.r.Context().Err() != nil:
	case errors.Is(ctx.Err(), context.Canceled):
		return &api.Error{Code: api.CodeNotReady, Message: "the request was cancelled because the node is stopping or restarting", Hint: "send it again", RetryAfter: time.Second}
	case errors.Is(err, context.DeadlineExceeded):
		return apierr.NotReady("the request has not finished within its time limit")
	}
	return err
}

// text returns the handler of a route whose answer is plain text.
func text(get func(Diagnosis) string) handler {
	return func(x *exchange) error {
		if _, err := x.query(); err != nil {
			return err
		}
		x.w.Header().Set("Cache-Control", "no-store")
		x.write(http.StatusOK, "text/plain; charset=utf-8", []byte(get(x.s.o.Diagnosis)))
		return nil
	}
}

// profile answers GET /v1/node/profile. Profiles hold stacks and counts, and nothing of the memory's content.
func (x *exchange) profile() error {
	values, err := x.query("kind", "seconds")
	if err != nil {
		return err
	}
	kind := values.Get("kind")
	kinds := []string{"cpu", "heap", "goroutine"}
	if !slices.Contains(kinds, kind) {
		return apierr.BadRequest("query parameter kind is %q: want one of %s", clip.Input(kind), strings.Join(kinds, ", "))
	}
	seconds, err := number(values.Get("seconds"), "seconds", defaultProfileSeconds, maxProfileSeconds)
	if err != nil {
		return err
	}
	var out bytes.Buffer
	if kind == "cpu" {
		err = x.untilDrain(2*maxProfileSeconds*time.Second, func(ctx context.Context) error {
			return profileCPU(ctx, &out, time.Duration(seconds)*time.Second)
		})
	} else {
		err = pprof.Lookup(kind).WriteTo(&out, 0)
	}
	if err != nil {
		return err
	}
	x.w.Header().Set("Cache-Control", "no-store")
	x.write(http.StatusOK, "application/octet-stream", out.Bytes())
	return nil
}

func profileCPU(ctx context.Context, out *bytes.Buffer, length time.Duration) error {
	if pprof.StartCPUProfile(out) != nil {
		return apierr.Conflict("this node is taking another CPU profile")
	}
	defer pprof.StopCPUProfile()
	sleep.For(ctx, length)
	return ctx.Err()
}
