package etcd

import (
	"context"
	"errors"
	"fmt"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc"
)

// factQueries are the queries that only the facts and an upgrade need.
type factQueries interface {
	// dial opens a TCP connection to the host and port of a URL, and closes it again.
	dial(ctx context.Context, url string) error
	// countKeys counts all keys with a linearizable read, as they were at a revision. 0 means the latest.
	countKeys(ctx context.Context, url string, revision int64) (*pb.RangeResponse, error)
	authStatus(ctx context.Context, url string) (*pb.AuthStatusResponse, error)
	// demandsLogin reports whether authentication is on. Unlike authStatus, it works with etcd 3.4.
	demandsLogin(ctx context.Context, url string) (bool, error)
	// accessRights describes each user, role, grant and permission, as the name of a fact.
	accessRights(ctx context.Context, url string) ([]string, error)
	// trustedAuthorities returns the subjects that a member names when it asks for a client's certificate.
	trustedAuthorities(ctx context.Context, url string) ([]string, error)
}

// mostDescribedAccounts limits the users, and the roles, whose rights are read. etcd passes each such question
// through its log.
const mostDescribedAccounts = 30

func (c *client) countKeys(ctx context.Context, url string, revision int64) (answer *pb.RangeResponse, _ error) {
	allKeys := &pb.RangeRequest{Key: []byte{0}, RangeEnd: []byte{0}, Revision: revision, CountOnly: true}
	err := c.callMember(ctx, url, func(ctx context.Context, conn *grpc.ClientConn) (err error) {
		answer, err = pb.NewKVClient(conn).Range(ctx, allKeys)
		return err
	})
	return answer, err
}

func (c *client) authStatus(ctx context.Context, url string) (answer *pb.AuthStatusResponse, _ error) {
	err := c.callMember(ctx, url, func(ctx context.Context, conn *grpc.ClientConn) (err error) {
		answer, err = pb.NewAuthClient(conn).AuthStatus(ctx, &pb.AuthStatusRequest{})
		return err
	})
	return answer, err
}

func (c *client) accessRights(ctx context.Context, url string) (names []string, _ error) {
	err := c.callMember(ctx, url, func(ctx context.Context, conn *grpc.ClientConn) error {
		users, err := describeUsers(ctx, pb.NewAuthClient(conn))
		if err != nil {
			return err
		}

		roles, err := describeRoles(ctx, pb.NewAuthClient(conn))
		names = append(users, roles...)
		return err
	})
	return names, err
}

func describeUsers(ctx context.Context, auth pb.AuthClient) ([]string, error) {
	list, err := auth.UserList(ctx, &pb.AuthUserListRequest{})
	if err != nil {
		return nil, err
	}

	var names []string
	for i, user := range list.GetUsers() {
		names = append(names, "the user "+user)
		if i >= mostDescribedAccounts {
			continue
		}

		// The user may have been deleted since the list was made.
		details, getErr := auth.UserGet(ctx, &pb.AuthUserGetRequest{Name: user})
		if getErr != nil && !errors.Is(rpctypes.Error(getErr), rpctypes.ErrUserNotFound) {
			return nil, getErr
		}
		for _, role := range details.GetRoles() {
			names = append(names, fmt.Sprintf("the role %s of the user %s", role, user))
		}
	}
	return names, nil
}

func describeRoles(ctx context.Context, auth pb.AuthClient) ([]string, error) {
	list, err := auth.RoleList(ctx, &pb.AuthRoleListRequest{})
	if err != nil {
		return nil, err
	}

	var names []string
	for i, role := range list.GetRoles() {
		names = append(names, "the role "+role)
		if i >= mostDescribedAccounts {
			continue
		}

		// The role may have been deleted since the list was made.
		details, getErr := auth.RoleGet(ctx, &pb.AuthRoleGetRequest{Role: role})
		if getErr != nil && !errors.Is(rpctypes.Error(getErr), rpctypes.ErrRoleNotFound) {
			return nil, getErr
		}
		for _, right := range details.GetPerm() {
			names = append(names, fmt.Sprintf("the right %s of the role %s on %.60q", right.GetPermType(), role, right.GetKey()))
		}
	}
	return names, nil
}
