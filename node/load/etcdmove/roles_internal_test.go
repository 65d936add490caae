package etcdmove

import (
	"context"
	"fmt"
	"strings"
	"testing"
	"time"

	"go.etcd.io/etcd/api/v3/authpb"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"tidal/node/kit/fault"
)

// etcdWithRoles is an etcd whose user ada has each of the roles.
type etcdWithRoles struct {
	*fakeEtcd

	roles   []string
	refusal error // of the request for the roles
}

func (e *etcdWithRoles) Invoke(ctx context.Context, method string, request, reply any, _ ...grpc.CallOption) error {
	switch a := reply.(type) {
	case *pb.AuthRoleListResponse:
		a.Roles = e.roles
		return e.refusal
	case *pb.AuthRoleGetResponse:
		a.Perm = []*authpb.Permission{{Key: []byte("/shop/"), RangeEnd: []byte("/shop0")}}
	case *pb.AuthUserListResponse:
		a.Users = []string{"ada"}
	case *pb.AuthUserGetResponse:
		a.Roles = e.roles
	}
	return e.fakeEtcd.Invoke(ctx, method, request, reply)
}

// notesOnly is an operator that only collects the notes.
type notesOnly struct {
	Operator

	said strings.Builder
}

func (n *notesOnly) Notef(format string, args ...any) { fmt.Fprintf(&n.said, format+"\n", args...) }

func TestRolesAreListedAndRefusedUntilTheirLossIsAccepted(t *testing.T) {
	t.Parallel()
	const listed = `role "shop" of the users "ada": read from "/shop/" up to "/shop0"`
	for name, c := range map[string]struct {
		etcd      etcdWithRoles
		mayDrop   bool
		isRefused bool
		says      string
	}{
		"no roles":           {},
		"no calls for roles": {etcd: etcdWithRoles{refusal: status.Error(codes.Unimplemented, "no such call")}},
		"roles":              {etcd: etcdWithRoles{roles: []string{"shop"}}, isRefused: true, says: listed},
		"accepted":           {etcd: etcdWithRoles{roles: []string{"shop"}}, mayDrop: true, says: listed},
		"hidden":             {etcd: etcdWithRoles{refusal: rpctypes.ErrGRPCPermissionDenied}, isRefused: true},
		"hidden, accepted":   {etcd: etcdWithRoles{refusal: rpctypes.ErrGRPCPermissionDenied}, mayDrop: true, says: "not copied"},
	} {
		c.etcd.fakeEtcd = &fakeEtcd{}
		operator := &notesOnly{}
		err := New(operator, &Etcd{conn: &c.etcd, patience: time.Minute}, nil, "copy").CheckRoles(t.Context(), c.mayDrop)

		isAsWanted := err == nil
		if c.isRefused {
			isAsWanted = fault.CodeOf(err) == fault.Refused
		}
		if !isAsWanted || !strings.Contains(operator.said.String(), c.says) {
			t.Errorf("%s: %v\n%s", name, err, operator.said.String())
		}
	}
}
