package server

import (
	"net/http"
	"slices"
	"strconv"

	"tidal/node/api"
	"tidal/node/internal/format/apierr"
	"tidal/node/internal/format/wire"
	"tidal/node/kit/clip"
)

// health returns the handler of a health probe.
func health(probe func(Check) api.Health, check Check) handler {
	return func(x *exchange) error {
		q, err := x.query("serializable", "exclude", "verbose") // those of etcd; the answer always has the reasons
		if err != nil {
			return err
		}
		asked := check
		if q.Get("serializable") == "true" { // it must succeed without a quorum
			asked = CheckLive
		}
		answer := probe(asked)
		if slices.Contains(q["exclude"], "NOSPACE") && len(answer.Reasons) == 1 && answer.Reasons[0].Code == "disk-full" {
			answer.Status = "ok"
			answer.Reasons = nil
		}
		status := http.StatusOK
		answer.Health = strconv.FormatBool(answer.Status == "ok")
		if answer.Status != "ok" {
			status = http.StatusServiceUnavailable
		}
		return x.json(status, answer)
	}
}

// clusterStatus answers GET /cluster/status.
func (x *exchange) clusterStatus() error {
	switch query := x.r.URL.RawQuery; {
	case query == "consistency=linearizable":
		ctx, cancel := x.adminContext()
		defer cancel()
		if err := x.s.o.State.Fresh(ctx); err != nil {
			return err
		}
	case query != "":
		return x.window()
	}
	status := x.s.o.State.Status()
	status.Tables = visible(x, status.Tables, nameOfTable)
	return x.json(http.StatusOK, status)
}

// localStatus answers GET /cluster/status/local.
func (x *exchange) localStatus() error {
	q, err := x.query("tables", "links")
	if err != nil {
		return err
	}
	for _, name := range []string{"tables", "links"} {
		if value := q.Get(name); value != "" && value != "true" && value != "false" {
			return apierr.BadRequest("query parameter %s is %q: want true or false", name, clip.Input(value))
		}
	}
	var status api.LocalStatus
	if x.r.Header.Get("Prefer") == wire.PreferMinimal && x.s.o.Minimal != nil {
		status = x.s.o.Minimal()
	} else {
		status = x.s.o.State.Local(q.Get("tables") != "false")
	}
	if q.Get("links") == "true" {
		ctx, cancel := x.adminContext()
		defer cancel()
		status.Links = new(x.s.o.ProbeLinks(ctx))
	}
	status.Tables = visible(x, status.Tables, func(t *api.LocalTable) string { return t.Name })
	status.Handshakes = ownEntries(x, status.Handshakes, func(h *api.Handshake) string { return h.Identity })
	status.RefusedHandshakes = ownEntries(x, status.RefusedHandshakes, func(h *api.RefusedHandshake) string { return h.Identity })
	status.Connections = ownEntries(x, status.Connections, func(c *api.CertConns) string { return c.Identity })
	return x.json(http.StatusOK, status)
}

// requests answers GET /v1/node/requests.
func (x *exchange) requests() error {
	if _, err := x.query(); err != nil {
		return err
	}
	return x.json(http.StatusOK, x.s.o.State.Requests())
}

// delegate adapts an http.Handler.
func delegate(h http.Handler) handler {
	return func(x *exchange) error {
		x.wrote = true
		x.heartbeat.stop()
		h.ServeHTTP(x.w, x.r)
		return nil
	}
}
