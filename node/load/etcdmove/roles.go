package etcdmove

import (
	"context"
	"errors"
	"fmt"
	"strconv"
	"strings"

	"go.etcd.io/etcd/api/v3/authpb"
	"go.etcd.io/etcd/api/v3/etcdserverpb"

	"tidal/node/kit/fault"
	"tidal/node/kit/phrase"
	"tidal/node/kit/plural"
)

const rolesHint = "a grant covers a whole table, so each of its clients reaches every key; --drop-roles accepts that"

// CheckRoles lists etcd's roles, which an import cannot copy. Unless mayDrop is set, it refuses an etcd that has any, and
// one that does not show them to this user.
func (m *Move) CheckRoles(ctx context.Context, mayDrop bool) error {
	roles, err := m.etcd.describeRoles(ctx)
	isHidden := fault.CodeOf(err) == fault.Auth
	if isHidden {
		// A user who may not read the keys either must hear of that first.
		_, err = m.etcd.revision(ctx)
	}
	if err != nil {
		return err
	}

	for _, role := range roles {
		m.Notef("%s", role)
	}
	switch {
	case isHidden && !mayDrop:
		return refusef(rolesHint, "etcd has roles, which only its user root may list, and which the import would lose; nothing was copied")
	case len(roles) > 0 && !mayDrop:
		return refusef(rolesHint, "the import would lose etcd's %s; nothing was copied", plural.Count(len(roles), "role"))
	case isHidden || len(roles) > 0:
		m.Notef("warning: etcd's roles are not copied: each client with a grant on the table reaches every key")
	}
	return nil
}

// describeRoles returns a line for each role, with its users and its permissions.
func (e *Etcd) describeRoles(ctx context.Context) ([]string, error) {
	auth := etcdserverpb.NewAuthClient(e.conn)
	list, err := call(ctx, e, auth.RoleList, &etcdserverpb.AuthRoleListRequest{})
	if errors.Is(err, errUnimplemented) { // A server that only imitates etcd, as tidal does, has no roles.
		return nil, nil
	}
	if err != nil || len(list.GetRoles()) == 0 {
		return nil, err
	}
	usersByRole, err := e.usersByRole(ctx)
	if err != nil {
		return nil, err
	}

	var lines []string
	for _, name := range list.GetRoles() {
		role, failed := call(ctx, e, auth.RoleGet, &etcdserverpb.AuthRoleGetRequest{Role: name})
		if failed != nil {
			return nil, failed
		}

		var permissions []string
		for _, permission := range role.GetPerm() {
			permissions = append(permissions, describePermission(permission))
		}
		if name == "root" {
			permissions = []string{"everything"}
		}
		users := phrase.OrDash(strings.Join(usersByRole[name], ", "))
		lines = append(lines, fmt.Sprintf("role %q of the users %s: %s", name, users, phrase.OrDash(strings.Join(permissions, ", "))))
	}
	return lines, nil
}

// usersByRole returns the quoted names of the users that have each role.
func (e *Etcd) usersByRole(ctx context.Context) (map[string][]string, error) {
	auth := etcdserverpb.NewAuthClient(e.conn)
	list, err := call(ctx, e, auth.UserList, &etcdserverpb.AuthUserListRequest{})
	if err != nil {
		return nil, err
	}

	users := map[string][]string{}
	for _, name := range list.GetUsers() {
		user, failed := call(ctx, e, auth.UserGet, &etcdserverpb.AuthUserGetRequest{Name: name})
		if failed != nil {
			return nil, failed
		}
		for _, role := range user.GetRoles() {
			users[role] = append(users[role], strconv.Quote(name))
		}
	}
	return users, nil
}

func describePermission(permission *authpb.Permission) string {
	action := strings.ToLower(permission.PermType.String())
	switch string(permission.RangeEnd) {
	case "":
		return fmt.Sprintf("%s %q", action, permission.Key)
	case everyKey:
		return fmt.Sprintf("%s from %q", action, permission.Key)
	default:
		return fmt.Sprintf("%s from %q up to %q", action, permission.Key, permission.RangeEnd)
	}
}
