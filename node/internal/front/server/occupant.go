package server

import (
	"context"
	"errors"
	"net/http"
	"slices"
	"time"

	"tidal/node/api"
)

// occupant is the way in which a connection is used: for plain requests, as a lane, as a stream, for a watch, for
// HTTP/2 or for a request at the JSON gateway. Drains, renewals, revocations and the stop know only this interface.
//
// The caller of traits, busy and leave holds conns.mu. No method blocks.
type occupant interface {
	traits() traits
	// busy reports whether a request is in progress, and the time of the last activity.
	busy(entry *conn) (active bool, lastActive time.Time)
	// leave ends the use, or asks the client to reconnect, if the reason calls for that. It cuts off no request.
	leave(why reason)
	// cut cancels the requests in progress that net/http does not know.
	cut()
}

// traits are the ways in which an occupant differs from plain requests.
type traits struct {
	detached     bool // it has taken the connection from net/http, and untracks it itself
	endless      bool // it may never become idle
	staysInDrain bool // its client would come back at once, so it leaves only when the port is shut
	closesItself bool // it closes the connection after leave, once its requests have ended
	tellsCause   bool // it closes the connection of an untrusted client itself, after an error
}

// reason is a cause for a client to give up its connection.
type reason uint8

const (
	nodeDrains reason = iota // the port is still open
	portShut
	nodeStops
	connTransfers // the port is shut, and the client must begin no further transfer
	connStale     // the authority changes, or the client's certificate is about to expire
	connOutstays  // see conn.outstays
	certExpired   // the client's
	certUntrusted // the client's
)

// plainRequests is the occupant of a connection on which net/http serves ordinary requests. Each response says whether
// it is the last. Other occupants embed it for the parts in which they do not differ.
type plainRequests struct{}

func (plainRequests) traits() traits                     { return traits{} }
func (plainRequests) busy(entry *conn) (bool, time.Time) { return entry.active, entry.lastActive }
func (plainRequests) leave(reason)                       {}
func (plainRequests) cut()                               {}

// leaveIf calls leave for the matching connections.
func (c *conns) leaveIf(why reason, match func(*conn) bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, entry := range c.open {
		if match(entry) {
			entry.occupant.leave(why)
		}
	}
}

func (c *conns) leaveAll(why reason) { c.leaveIf(why, func(*conn) bool { return true }) }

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

// isExpelled reports whether the node has lost its peers because they refuse it, as they do once its
// key is revoked. Its own list of revocations is no guide: the peers may have cut it off before the
// entry reached it. Unlike a partition, this state does not end by itself.
func (s *Server) isExpelled() bool {
	if !s.isApart() {
		return false
	}
	reasons := s.o.Minimal().Reasons
	has := func(code string) bool {
		return slices.ContainsFunc(reasons, func(r api.Reason) bool { return r.Code == code })
	}
	return has("isolated") && has("refused")
}

// sendClientsAwayIfExpelled makes the clients of an expelled node reconnect. etcd's clients send
// calls to every node that they are connected to, so serveHTTP2 does not take them back. Plain HTTP
// is still served, because the operator needs the node's status.
func (s *Server) sendClientsAwayIfExpelled() {
	if !s.isExpelled() {
		return
	}
	s.conns.leaveIf(portShut, func(entry *conn) bool { return entry.occupant.traits().staysInDrain })
	s.Recycle()
}
