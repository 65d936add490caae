package server

import (
	"crypto/tls"
	"errors"
	"net"
	"net/http"
	"net/netip"
	"net/url"
	"slices"
	"strings"

	"tidal/node/api"
	"tidal/node/internal/format/apierr"
	"tidal/node/internal/rows/kv"
	"tidal/node/kit/clip"
)

// need is the credential that a route requires.
type need uint8

const (
	needNothing     need = iota // no authentication
	needCertificate             // any certificate of this cluster
	needReader
	needWriter
	needAdmin
)

// role returns the lowest role that meets the requirement.
func (n need) role() api.Role {
	switch n {
	case needReader:
		return api.RoleReader
	case needWriter:
		return api.RoleWriter
	case needAdmin:
		return api.RoleAdmin
	case needNothing, needCertificate:
	}
	return api.RoleNone
}

// authorize identifies the client and checks that it meets the requirement.
func (x *exchange) authorize(n need) error {
	if n == needNothing {
		return nil
	}
	err := checkCertificate(x.r.TLS, x.expired)
	if err != nil {
		return err
	}
	x.principal, err = x.s.identify(x.r.TLS)
	if n == needCertificate && api.CodeOf(err) != api.CodeUnauthorized { // a node has no role
		return nil
	}
	if err != nil {
		return err
	}
	if x.rt.variable == "table" && x.route != tablePath { // its rows; getTable checks the table itself
		return x.s.o.Rows.Authorize(x.principal, x.tableParam(), n.role()) // the handler refuses a broken name
	}
	return kv.RequireRole(x.principal, n.role())
}

// checkCertificate returns an error if a TLS connection has no valid client certificate.
func checkCertificate(cs *tls.ConnectionState, expired bool) error {
	if cs != nil && len(cs.PeerCertificates) == 0 {
		return &api.Error{
			Code:    api.CodeUnauthorized,
			Message: "this request needs a client certificate, and the connection has none",
			Hint:    "connect with a certificate that tidal certs made for a client",
		}
	}
	if expired {
		return errExpired()
	}
	return nil
}

// identify returns the principal of a connection, or an *api.Error.
func (s *Server) identify(cs *tls.ConnectionState) (api.Principal, error) {
	principal, err := s.o.Identify(cs)
	if _, ok := errors.AsType[*api.Error](err); err != nil && !ok {
		err = apierr.Forbidden("the client certificate gives no role here: %s", err.Error())
	}
	return principal, err
}

func errExpired() error {
	return &api.Error{
		Code:    api.CodeUnauthorized,
		Message: "the client certificate of this connection has expired",
		Hint:    "`tidal certs enrol --dir DIR` renews an automatic certificate, and `tidal certs renew` one in files; connect again with the new one",
	}
}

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

// screenWebPages returns an error for a request that a web page could have sent. A server without TLS asks for no
// certificate, so nothing else keeps out a browser on its machine. Browsers name the page that sends a request, and a page
// whose domain is made to point at this machine cannot hide that domain.
func screenWebPages(r *http.Request) error {
	switch {
	case len(r.Header["Origin"]) > 0 || len(r.Header["Sec-Fetch-Site"]) > 0:
		return &api.Error{
			Code: api.CodeForbidden, Message: "without TLS, tidal serves no browser",
			Hint: "send the request without the headers Origin and Sec-Fetch-Site",
		}
	case isOverTCP(r) && !namesLoopback(r):
		return &api.Error{
			Code: api.CodeForbidden, Message: "without TLS, tidal does not serve the host " + clip.Input(r.Host) + ", which a web page could have",
			Hint: "call it as localhost or by its address",
		}
	}
	return nil
}

// isOverTCP is false for a Unix socket and for the pipe of a recovery, which no browser reaches.
func isOverTCP(r *http.Request) bool {
	nc, isKnown := r.Context().Value(connKey{}).(net.Conn)
	return !isKnown || nc.LocalAddr().Network() == "tcp"
}

func namesLoopback(r *http.Request) bool {
	host := (&url.URL{Host: r.Host}).Hostname()
	ip, err := netip.ParseAddr(host)
	return strings.EqualFold(host, "localhost") || (err == nil && ip.Unmap().IsLoopback())
}
