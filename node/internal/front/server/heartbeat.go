package server

import (
	"io"
	"net"
	"time"

	"tidal/node/internal/format/wire"
)

// apartFor is the time for which all heartbeats share one look at the node's state.
const apartFor = 100 * time.Millisecond

// heartbeat calls a function at intervals, so that a client can tell slow work from silence.
type heartbeat struct {
	turn  chan struct{} // capacity 1; a beat holds it while it writes
	timer *time.Timer   // nil once it is stopped
}

func startHeartbeat(every time.Duration, beat func()) *heartbeat {
	h := &heartbeat{turn: make(chan struct{}, 1)}
	h.inTurn(func() {
		h.timer = time.AfterFunc(every, func() {
			h.inTurn(func() {
				if h.timer != nil {
					beat()
					h.timer.Reset(every)
				}
			})
		})
	})
	return h
}

func (h *heartbeat) inTurn(f func()) {
	h.turn <- struct{}{}
	f()
	<-h.turn
}

// stop returns after the last beat. It accepts nil, and may be repeated.
func (h *heartbeat) stop() {
	if h == nil {
		return
	}
	h.inTurn(func() {
		if h.timer != nil {
			h.timer.Stop()
			h.timer = nil
		}
	})
}

// sendHeartbeats sends interim responses until the response begins, if the client has asked for them. They go straight to the
// connection, because only the handler may use its ResponseWriter.
func (x *exchange) sendHeartbeats(nc net.Conn) {
	wish := x.r.Header[wire.HeaderKeepAlive]
	if len(wish) != 1 || wish[0] != wire.KeepAliveWanted || x.r.ProtoMinor != 1 || nc == nil || len(x.r.Header["Expect"]) > 0 {
		return
	}
	x.w.Header()[wire.HeaderKeepAlive] = wish
	x.heartbeat = startHeartbeat(wire.HeartbeatEvery, func() {
		state := x.s.heartbeatState()
		if state == wire.KeepAliveWanted && x.bodyRead.Load() {
			state = wire.KeepAliveReceived
		}
		_ = nc.SetWriteDeadline(time.Now().Add(responseTimeout)) // the response meets any failure too
		_, _ = io.WriteString(nc, "HTTP/1.1 102 Processing\r\n"+wire.HeaderKeepAlive+": "+state+"\r\n\r\n")
	})
}

// heartbeatState returns what a heartbeat or a pong tells the client about this node.
func (s *Server) heartbeatState() string {
	if s.isApart() {
		return wire.KeepAliveApart
	}
	return wire.KeepAliveWanted
}

// isApart reports whether the node is cut off from its cluster.
func (s *Server) isApart() bool {
	now := int64(time.Since(s.started))
	if due := s.apartDue.Load(); s.o.Minimal != nil && now >= due && s.apartDue.CompareAndSwap(due, now+int64(apartFor)) {
		status := s.o.Minimal()
		s.apart.Store(status.Apart())
	}
	return s.apart.Load()
}
