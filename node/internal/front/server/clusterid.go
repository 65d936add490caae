package server

import (
	"slices"
	"strings"

	"tidal/node/api"
	"tidal/node/kit/clip"
)

// clusterHeader returns the value of Tidal-Cluster. It is nil for a proxy, and while a node belongs to no cluster.
func (s *Server) clusterHeader() []string {
	if known := s.cluster.Load(); known != nil {
		return *known
	}
	if s.o.ClusterID == nil || s.o.ClusterID().IsZero() {
		return nil
	}
	header := []string{s.o.ClusterID().String()}
	s.cluster.Store(&header)
	return header
}

// checkCluster names the node's cluster in the response, and refuses a request that is meant for another one.
func (x *exchange) checkCluster() error {
	own := x.s.clusterHeader()
	wanted := x.r.Header[api.HeaderCluster]
	if own != nil {
		x.w.Header()[api.HeaderCluster] = own
	}
	switch {
	case len(wanted) == 0, x.s.o.ClusterID == nil:
	case own == nil && servesTables(x.r.URL.Path): // it could join another cluster while the request waits
		return &api.Error{Code: api.CodeNotReady, Message: "node " + x.s.o.Node + " belongs to no cluster yet", Hint: "ask another node"}
	case own != nil && !slices.EqualFunc(wanted, own, strings.EqualFold):
		return &api.Error{
			Code: api.CodeOtherCluster, Hint: "ask another node",
			Message: "node " + x.s.o.Node + " belongs to the cluster with id " + own[0] + ", and the request is for " + clip.Input(wanted[0]),
		}
	}
	return nil
}

func servesTables(path string) bool {
	return strings.HasPrefix(path, "/v1/tables") || strings.HasPrefix(path, "/v1/proxy/") || path == "/v1/stream"
}
