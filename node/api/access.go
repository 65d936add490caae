package api

import (
	"fmt"
	"slices"
	"strings"

	"tidal/node/kit/clip"
)

// Limits of grants.
const (
	MaxClient         = 64     // bytes of a client's name
	MaxGrants         = 1000   // of one client
	MaxGrantedClients = 10_000 // clients that have an Access
)

// DefaultEtcdTable is the table of the etcd calls of a client without an Access.
const DefaultEtcdTable = "etcd"

// AllTables stands for every table in a grant, which is then the client's only one. It needs feature level 4.
const AllTables = "*"

// Access confines a client to the tables of its grants, also if there is none. A client without an Access has its
// certificate's role on every table, unless Defaults.NoAccess is set.
type Access struct {
	Client string       `json:"client"`               // the name in its certificate
	Grants []TableGrant `json:"grants"`               // sorted by table
	Etcd   string       `json:"etcd_table,omitempty"` // the granted table that its etcd calls go to
}

// TableGrant is a role on the table of a name, which need not exist.
type TableGrant struct {
	Table string `json:"table"`
	Role  string `json:"role"` // reader or writer
}

// RoleOn returns the granted role on a table, or RoleNone.
func (a *Access) RoleOn(table string) Role {
	if a.HasAllTables() {
		table = AllTables
	}
	i, found := slices.BinarySearchFunc(a.Grants, table, func(g TableGrant, name string) int { return strings.Compare(g.Table, name) })
	if !found {
		return RoleNone
	}
	role, _ := ParseRole(a.Grants[i].Role)
	return role
}

// HasAllTables reports whether the client's grant is for AllTables.
func (a *Access) HasAllTables() bool { return len(a.Grants) == 1 && a.Grants[0].Table == AllTables }

// Equal reports whether a and b, which may be nil, give the same client the same rights.
func (a *Access) Equal(b *Access) bool {
	if a == nil || b == nil {
		return a == b
	}
	return a.Client == b.Client && a.Etcd == b.Etcd && slices.Equal(a.Grants, b.Grants)
}

// Check returns a bad-request error unless the access is well-formed.
func (a *Access) Check() error {
	if err := CheckClient(a.Client); err != nil {
		return err
	}
	if len(a.Grants) > MaxGrants {
		return badAccess("client %s would have %d grants: the limit is %d", a.Client, len(a.Grants), MaxGrants)
	}
	for i, g := range a.Grants {
		if err := CheckTable(g.Table); err != nil && !a.HasAllTables() {
			return err
		}
		if err := checkGrantRole(g.Role); err != nil {
			return err
		}
		if i > 0 && g.Table <= a.Grants[i-1].Table {
			return badAccess("the grant on table %s follows that on table %s: want each table once, sorted", g.Table, a.Grants[i-1].Table)
		}
	}
	if a.Etcd != "" && (a.RoleOn(a.Etcd) == RoleNone || CheckTable(a.Etcd) != nil) {
		return badAccess("client %s has no grant on its etcd table %q", a.Client, clip.Input(a.Etcd))
	}
	return nil
}

// AccessList is the answer of GET /v1/access.
type AccessList struct {
	Caller  string   `json:"caller"`  // the name of the client that asked
	Clients []Access `json:"clients"` // sorted by name; a confined caller that is no admin sees only itself
	// NoAccess is as in Defaults.
	NoAccess bool `json:"no_access,omitempty"`
}

// AccessGrant is the body of POST /v1/access/{client}/grant.
type AccessGrant struct {
	Tables []string `json:"tables"`
	Role   string   `json:"role"`           // reader or writer; it replaces an earlier role
	Etcd   bool     `json:"etcd,omitempty"` // the client's etcd calls go to the table, which must be the only one
}

// Check returns a bad-request error unless the grant is well-formed.
func (g *AccessGrant) Check() error {
	if g.Etcd && len(g.Tables) > 1 {
		return badAccess("a client has one etcd table, and %d are named", len(g.Tables))
	}
	if g.Etcd && slices.Contains(g.Tables, AllTables) {
		return badAccess("a client has one etcd table, and %q names all", AllTables)
	}
	if err := checkGrantTables(g.Tables); err != nil {
		return err
	}
	return checkGrantRole(g.Role)
}

// AccessRevocation is the body of POST /v1/access/{client}/revoke. It has either field.
type AccessRevocation struct {
	Tables []string `json:"tables,omitempty"`
	All    bool     `json:"all,omitempty"` // leave the client without any table, also one that had no grants
}

// Check returns a bad-request error unless the revocation is well-formed.
func (r *AccessRevocation) Check() error {
	if !r.All {
		return checkGrantTables(r.Tables)
	}
	if len(r.Tables) > 0 {
		return badAccess("tables and all exclude each other")
	}
	return nil
}

// AccessResult is the answer to a change of a client's access.
type AccessResult struct {
	Access  *Access `json:"access,omitempty"` // absent if the client is not confined
	Changed bool    `json:"changed"`
	// Unconfirmed are the members that may not enforce the change yet. They do once they have caught up with the
	// metadata. Repeating the request asks them again.
	Unconfirmed []string `json:"unconfirmed,omitempty"`
}

// CheckClient returns a bad-request error unless name is a client's name: [a-z0-9][a-z0-9._-]{0,63}.
func CheckClient(name string) error {
	if validName(strings.ReplaceAll(name, ".", "-"), MaxClient, true) {
		return nil
	}
	return &Error{
		Code:    CodeBadRequest,
		Message: fmt.Sprintf("client name %q is not of the form [a-z0-9][a-z0-9._-]{0,%d}", clip.Input(name), MaxClient-1),
		Hint:    "it is the last part of the identity in the client's certificate, spiffe://CLUSTER/role/ROLE/NAME",
	}
}

func checkGrantTables(tables []string) error {
	if len(tables) == 0 || len(tables) > MaxGrants {
		return badAccess("%d tables are named: want 1 to %d", len(tables), MaxGrants)
	}
	if slices.Contains(tables, AllTables) {
		if len(tables) > 1 {
			return badAccess("%q stands for all tables, and excludes other names", AllTables)
		}
		return nil
	}
	for _, name := range tables {
		if err := CheckTable(name); err != nil {
			return err
		}
	}
	return nil
}

func checkGrantRole(name string) error {
	if role, _ := ParseRole(name); role != RoleReader && role != RoleWriter {
		return badAccess("the role is %q: a grant gives reader or writer", clip.Input(name))
	}
	return nil
}

func badAccess(format string, args ...any) error {
	return &Error{Code: CodeBadRequest, Message: fmt.Sprintf(format, args...)}
}
