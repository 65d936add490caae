package server

import (
	"crypto/tls"
	"log/slog"
	"net"
	"net/http"
	"net/netip"
	"net/url"
	"strings"

	"tidal/node/api"
	"tidal/node/internal/rows/kv"
	"tidal/node/unstable/clip"
)

// ProxyOptions configure the server of `tidal proxy`. All are required.
type ProxyOptions struct {
	Name     string
	Rows     *kv.Service
	Tables   TableReader
	Etcd     Etcd
	Health   func(Check) api.Health
	Identify func(*tls.ConnectionState) (api.Principal, error)
	Log      *slog.Logger
}

// NewProxy returns an open server of rows and of etcd's API, which refuses what a web page could send.
func NewProxy(o ProxyOptions) *Server {
	s := newServer(o.Name, o.Log)
	s.o = Options{Node: o.Name, Rows: o.Rows, Etcd: o.Etcd, Identify: o.Identify, Observe: func(Event) {}, Audit: func(*Audit) {}, Log: o.Log}
	s.bodies = o.Rows.Bodies()
	s.tables = o.Tables
	s.proxy = true
	s.routes = newRoutes(append(rowEndpoints(), healthEndpoints(o.Health)...))
	return s
}

// screen returns an error if a proxy must not serve a request. Browsers name the page that sends one, and a page whose
// domain is made to point at this machine cannot hide that domain.
func screen(r *http.Request, known bool) error {
	switch {
	case len(r.Header["Origin"]) > 0 || len(r.Header["Sec-Fetch-Site"]) > 0:
		return &api.Error{Code: api.CodeForbidden, Message: "the proxy serves no browser", Hint: "send the request without the headers Origin and Sec-Fetch-Site"}
	case !isLocal(r):
		return &api.Error{
			Code: api.CodeForbidden, Message: "the proxy does not serve the host " + clip.Input(r.Host) + ", which a web page could have",
			Hint: "call it as localhost or by its address",
		}
	case !known:
		return &api.Error{Code: api.CodeNotFound, Message: "the proxy serves only rows and etcd's API", Hint: "send this request to a node"}
	}
	return nil
}

// isLocal reports whether a request has come over a Unix socket, or names a loopback host.
func isLocal(r *http.Request) bool {
	if nc, ok := r.Context().Value(connKey{}).(net.Conn); ok && nc.LocalAddr().Network() == "unix" {
		return true
	}
	host := (&url.URL{Host: r.Host}).Hostname()
	ip, err := netip.ParseAddr(host)
	return strings.EqualFold(host, "localhost") || (err == nil && ip.Unmap().IsLoopback())
}
