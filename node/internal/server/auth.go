package server

import (
	"errors"

	"tidal/node/api"
	"tidal/node/internal/kv"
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
	cs := x.r.TLS
	if cs != nil && len(cs.PeerCertificates) == 0 {
		return &api.Error{
			Code:    api.CodeUnauthorized,
			Message: "this request needs a client certificate, and the connection has none",
			Hint:    "connect with a certificate that tidal certs made for a client",
		}
	}
	if x.expired {
		return errExpired()
	}
	if n == needCertificate {
		return nil
	}
	principal, err := x.s.o.Identify(cs)
	if err != nil {
		if _, ok := errors.AsType[*api.Error](err); ok {
			return err
		}
		return &api.Error{Code: api.CodeForbidden, Message: "the client certificate gives no role here: " + err.Error()}
	}
	x.principal = principal
	return kv.RequireRole(principal, n.role())
}

func errExpired() error {
	return &api.Error{
		Code:    api.CodeUnauthorized,
		Message: "the client certificate of this connection has expired",
		Hint:    "tidal certs renew renews it; connect again with the new one",
	}
}
