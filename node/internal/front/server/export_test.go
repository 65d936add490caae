package server

import (
	"maps"
	"net/http"
	"slices"

	"tidal/node/api"
)

// Lines returns every method and path that the server has, as "GET /health".
func (s *Server) Lines() []string { return slices.Sorted(maps.Keys(s.Needs())) }

// Needs returns the required credential for each of Lines.
func (s *Server) Needs() map[string]string {
	lines := map[string]string{}
	for _, rt := range s.routes {
		for _, v := range rt.endpoints {
			need := v.needs.role().String()
			switch v.needs { //nolint:exhaustive // the others are roles
			case needNothing:
				need = "nothing"
			case needCertificate:
				need = "a certificate"
			}
			lines[v.method+" "+rt.path] = need
		}
	}
	return lines
}

// BoundBodies sets the limit of the body budget.
func (s *Server) BoundBodies(bytes int64) { s.bodies.Limit = bytes }

// TakeBacklog reserves a part of the memory for the small replies that streams have queued.
func (s *Server) TakeBacklog(client api.Principal, bytes int) {
	s.o.Rows.Answers().Backlog(client, bytes)
}

// Kept returns the total capacity of the streams' write buffers.
func (s *Server) Kept() (bytes int) {
	for _, nc := range s.connsWhere(occupiedBy[*stream]) {
		st := s.conns.open[nc].occupant.(*stream)
		st.out.Lock()
		bytes += cap(st.out.queued.bytes) + cap(st.out.spare)
		st.out.Unlock()
	}
	return bytes
}

// Lanes returns how many connections are lanes.
func (s *Server) Lanes() int {
	return len(s.connsWhere(occupiedBy[*lane]))
}

// Plain parses the start of b as a lane does. It returns the request, the length of its head, and
// whether a lane accepts it.
func Plain(b []byte) (*http.Request, int, bool) {
	var p laneRequest
	p.inherit(&http.Request{Proto: "HTTP/1.1", ProtoMajor: 1, ProtoMinor: 1})
	head := headLength(b)
	return p.Request, head, head >= 0 && p.parse(b[:head])
}

// CloseWeb closes all connections that net/http has.
func (s *Server) CloseWeb() error { return s.web.Close() }

func occupiedBy[O occupant](entry *conn) bool {
	_, is := entry.occupant.(O)
	return is
}
