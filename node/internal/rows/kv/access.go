package kv

import (
	"context"
	"fmt"
	"strings"
	"sync"

	"tidal/node/api"
	"tidal/node/internal/format/apierr"
)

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

// nodePrefix begins the name under which a node polls for its watches. No client's name has a slash.
const nodePrefix = "node/"

// IsNode reports whether a request is a node's own.
func IsNode(p api.Principal) bool { return strings.HasPrefix(p.Name, nodePrefix) }

// Authorize returns a forbidden error unless the principal has a role on the table. The grants of a confined client
// take the place of its certificate's role, except that only a certificate makes an admin. In a cluster without tables,
// the error for a client without grants is table-not-found.
func (s *Service) Authorize(p api.Principal, table string, need api.Role) error {
	a := s.o.Access(p)
	if a == nil || need == api.RoleAdmin || p.Role == api.RoleNone {
		return RequireRole(p, need)
	}
	have := a.RoleOn(table)
	if have >= need {
		return nil
	}
	if err := api.CheckTable(table); err != nil {
		return err
	}
	if s.mayAwaitRestore(a) {
		return apierr.NoTable(table)
	}
	e := &api.Error{
		Code:    api.CodeForbidden,
		Message: fmt.Sprintf("%s has no grant on table %s", p.Name, table),
		Hint:    fmt.Sprintf("an admin gives it with `tidal access grant %s=%s --table %s`", p.Name, need, table),
	}
	if have != api.RoleNone {
		e.Message = fmt.Sprintf("%s has the role %s on table %s: this request needs the role %s", p.Name, have, table, need)
	}
	return e
}

// mayAwaitRestore reports whether a client's grants may have been lost together with all tables. A restore brings the grants
// back before the first table. Until then the client learns that its table is missing, because applications give up after
// "forbidden". The request is refused either way, and a cluster without tables has no name to hide.
func (s *Service) mayAwaitRestore(a *api.Access) bool {
	return len(a.Grants) == 0 && s.o.HasNoTables != nil && s.o.HasNoTables()
}

// Confinement returns the grants that limit what lists show to the principal, or nil if they show all. An admin sees
// all, since it moves and drops tables whatever its grants.
func (s *Service) Confinement(p api.Principal) *api.Access {
	a := s.o.Access(p)
	if a == nil || p.Role == api.RoleAdmin || a.HasAllTables() {
		return nil
	}
	return a
}

// Visible returns the test of whether lists show a table to the principal, or nil if they show all.
func (s *Service) Visible(p api.Principal) func(table string) bool {
	a := s.Confinement(p)
	if a == nil {
		return nil
	}
	return func(table string) bool { return a.RoleOn(table) != api.RoleNone }
}

// EtcdCaller returns the caller of a client's etcd calls, which name no table.
func (s *Service) EtcdCaller(p api.Principal) (Caller, error) {
	c := Caller{Principal: p, Table: api.DefaultEtcdTable, etcd: true}
	if a := s.o.Access(p); a != nil && !s.mayAwaitRestore(a) {
		c.Table = a.Etcd
	}
	if c.Table == "" {
		return c, &api.Error{
			Code: api.CodeForbidden, Message: p.Name + " has no grant on a table for its etcd calls",
			Hint: "an admin gives it with `tidal access grant " + p.Name + "=writer --table NAME --etcd`",
		}
	}
	return c, s.Authorize(p, c.Table, api.RoleReader)
}

// CheckEtcdTable returns a forbidden error unless the principal's etcd calls go to the table.
func (s *Service) CheckEtcdTable(p api.Principal, table string) error {
	if now, _ := s.EtcdCaller(p); now.Table != table {
		return apierr.Forbidden("table %s has ceased to be the etcd table of %s", table, p.Name)
	}
	return nil
}

// guard is a long call that needs a role on a table.
type guard struct {
	caller Caller
	need   api.Role
	end    context.CancelCauseFunc
}

// guards holds the long calls of a node.
type guards struct {
	mu  sync.Mutex
	all map[*guard]struct{}
}

// WhileAllowed returns the context of a call that goes on after its authorization, such as a watch or an export. It
// ends, with a forbidden error as its cause, once the caller lacks the role or its etcd calls go to another table.
// The caller must call release.
func (s *Service) WhileAllowed(ctx context.Context, c Caller, need api.Role) (_ context.Context, release func()) {
	ctx, end := context.WithCancelCause(ctx)
	g := &guard{c, need, end}
	s.guards.mu.Lock()
	defer s.guards.mu.Unlock()
	if s.guards.all == nil {
		s.guards.all = map[*guard]struct{}{}
	}
	s.guards.all[g] = struct{}{}
	s.recheck(g) // the grants may have changed since the call was authorized
	return ctx, func() {
		end(nil)
		s.guards.mu.Lock()
		defer s.guards.mu.Unlock()
		delete(s.guards.all, g)
	}
}

// RecheckAccess ends the contexts of WhileAllowed whose callers have lost their rights. The node calls it after each
// change of the grants.
func (s *Service) RecheckAccess() {
	s.guards.mu.Lock()
	defer s.guards.mu.Unlock()
	for g := range s.guards.all {
		s.recheck(g)
	}
}

func (s *Service) recheck(g *guard) {
	c := g.caller
	err := s.Authorize(c.Principal, c.Table, g.need)
	if err == nil && c.etcd {
		err = s.CheckEtcdTable(c.Principal, c.Table)
	}
	if err != nil {
		g.end(err)
	}
}
