package server

import (
	"crypto/tls"
	"errors"

	"tidal/node/api"
	"tidal/node/internal/format/apierr"
	"tidal/node/internal/rows/kv"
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
