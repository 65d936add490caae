// Package proxy serves etcd's API and the rows over HTTP in plaintext, beside an application, as `tidal proxy` does.
//
// It is the upper half of a node: the same front ends, checks and watches, with the Go client in place of the router. So
// a stream belongs to the proxy and outlasts any node, and a write is repeated under its id until a node answers.
package proxy
