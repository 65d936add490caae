// Package server implements the HTTP API of docs/reference/http-api.md. It parses requests into the types of
// node/api, calls the backends in Options, and writes the responses. routes.go lists all
// endpoints.
//
// A client may upgrade its connection to a stream, which carries row requests in frames. They are
// validated, counted and limited like HTTP requests.
//
// A lane is the fast path for HTTP: after a single-row request, it takes the connection from
// net/http and parses further simple row requests itself. Both paths use the same handlers, and
// FuzzLane checks that they behave alike.
//
// HTTP/2 connections and the paths of etcd's JSON gateway go to Options.Etcd, as callers. They share the
// authentication, the budgets and the drain of the other connections. shared.go serves the HTTP/2 clients that may send
// any request.
//
// The same server, with fewer routes, is the front of `tidal proxy`: proxied.go has both ends of that.
//
// The package stores no data.
package server
