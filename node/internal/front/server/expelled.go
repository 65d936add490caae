package server

import (
	"slices"

	"tidal/node/api"
)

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
