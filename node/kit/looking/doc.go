// Package looking marks the requests of commands that only look, so that nodes keep them apart from the requests of
// applications. The mark is a value of a context, and travels from a client to a node as a header.
package looking
