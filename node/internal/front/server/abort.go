package server

import (
	"context"
	"errors"
	"net/http"
)

// errNodeStopping is the cause with which open requests on streams and lanes are cancelled.
var errNodeStopping = errors.New("the node is stopping")

// cancelledByNode reports whether the node's shutdown, and not the client, cancelled a request.
func cancelledByNode(ctx context.Context) bool {
	if ctx.Err() == nil {
		return false
	}
	cause := context.Cause(ctx)
	left := errors.Is(cause, context.Canceled) || errors.Is(cause, errClientLeft) // from net/http, or from a lane or stream
	return !left
}

// aborted reports whether the node's shutdown cost the client all or part of its response.
func (x *exchange) aborted() bool {
	switch {
	case !cancelledByNode(x.r.Context()) || x.rt == nil || !x.rt.awaited:
		return false
	case x.status == statusClientLeft:
		return true
	}
	// Flush reveals both an earlier write error and buffered data for a closed connection.
	return x.wrote && http.NewResponseController(x.w).Flush() != nil
}

// Answering reports whether an HTTP request is in progress or its response is unwritten. Streams
// do not count.
func (s *Server) Answering() bool {
	return len(s.connsWhere(func(entry *conn) bool { return entry.active })) > 0
}
