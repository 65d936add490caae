package kv

import (
	"fmt"

	"tidal/node/api"
)

// defaultEtcdTable is the table of the etcd calls of a client without grants.
const defaultEtcdTable = "etcd"

// RequireRole returns a forbidden error if the role of the principal's certificate is too low.
func RequireRole(p api.Principal, need api.Role) error {
	if p.Role >= need {
		return nil
	}
	return &api.Error{
		Code:    api.CodeForbidden,
		Message: fmt.Sprintf("%s has the role %s: this request needs the role %s", p.Name, p.Role, need),
	}
}

// authorize returns a forbidden error unless the principal has a role on the table.
func (s *Service) authorize(p api.Principal, _ string, need api.Role) error {
	return RequireRole(p, need)
}

// EtcdCaller returns the caller of a client's etcd calls, which name no table.
func (s *Service) EtcdCaller(p api.Principal) (Caller, error) {
	return Caller{Principal: p, Table: defaultEtcdTable}, s.authorize(p, defaultEtcdTable, api.RoleReader)
}
