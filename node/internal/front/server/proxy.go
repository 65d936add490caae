package server

import (
	"crypto/tls"
	"log/slog"

	"tidal/node/api"
	"tidal/node/internal/rows/kv"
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
	s.o = Options{Node: o.Name, Rows: o.Rows, Etcd: o.Etcd, Identify: o.Identify, Plaintext: true, Observe: func(Event) {}, Audit: func(*Audit) {}, Log: o.Log}
	s.bodies = o.Rows.Bodies()
	s.tables = o.Tables
	s.proxy = true
	s.routes = newRoutes(append(rowEndpoints(), healthEndpoints(o.Health)...))
	return s
}

// errNotProxied is a proxy's answer for a route that only a node has.
func errNotProxied() error {
	return &api.Error{Code: api.CodeNotFound, Message: "the proxy serves only rows and etcd's API", Hint: "send this request to a node"}
}
