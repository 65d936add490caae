package etcd_test

// This file has the damages of etcd that show only after a restart, and its busy applications.

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"net"
	"slices"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"

	"tidal/cmd/tidal/e2e/harness/foreign"
	"tidal/cmd/tidal/e2e/harness/foreign/damaged"
)

// addFlagAtNextStart appends a flag to each member's command line, where it overrides an earlier one.
func (e *damageableEtcd) addFlagAtNextStart(t *testing.T, flagFor func(member *foreign.Service) string) (repair func()) {
	t.Helper()

	return damaged.ChangeUntilRepair(t, e.All, func(member *foreign.Service) (undo func()) {
		original := member.Argv
		member.Argv = slices.Concat(original, []string{flagFor(member)})

		return func() { member.Argv = original }
	})
}

func (e *damageableEtcd) lowerQuota(t *testing.T, _ *rand.Rand) (repair func()) {
	t.Helper()

	return e.addFlagAtNextStart(t, func(*foreign.Service) string { return "--quota-backend-bytes=100000000" })
}

// closePeerPort stands in for a firewall that a boot loads. The member still reaches its peers, and so serves.
func (e *damageableEtcd) closePeerPort(t *testing.T, _ *rand.Rand) (repair func()) {
	t.Helper()

	otherPort := foreign.ReservePorts(t, 1)[0]
	return e.addFlagAtNextStart(t, func(member *foreign.Service) string {
		return "--listen-peer-urls=http://" + net.JoinHostPort(member.Host, otherPort)
	})
}

func (e *damageableEtcd) addUnknownFlag(t *testing.T, _ *rand.Rand) (repair func()) {
	t.Helper()

	return e.addFlagAtNextStart(t, func(*foreign.Service) string { return "--removed-in-this-version" })
}

// runApplications creates and deletes keys, users and roles.
func (e *damageableEtcd) runApplications(t *testing.T, _ *rand.Rand) (repair func()) {
	t.Helper()

	nameOf := func(number int) string { return fmt.Sprint("tenant-", number) }

	create := func(number int) error {
		return e.askCluster(func(ctx context.Context, connection *grpc.ClientConn) error {
			name := nameOf(number)
			auth := pb.NewAuthClient(connection)

			_, keyErr := pb.NewKVClient(connection).Put(ctx, &pb.PutRequest{Key: []byte(name)})
			_, userErr := auth.UserAdd(ctx, &pb.AuthUserAddRequest{Name: name, Password: name})
			_, roleErr := auth.RoleAdd(ctx, &pb.AuthRoleAddRequest{Name: name})
			_, grantErr := auth.UserGrantRole(ctx, &pb.AuthUserGrantRoleRequest{User: name, Role: name})
			return errors.Join(keyErr, userErr, roleErr, grantErr)
		})
	}

	remove := func(number int) error {
		return e.askCluster(func(ctx context.Context, connection *grpc.ClientConn) error {
			name := nameOf(number)
			auth := pb.NewAuthClient(connection)

			_, keyErr := pb.NewKVClient(connection).DeleteRange(ctx, &pb.DeleteRangeRequest{Key: []byte(name)})
			_, userErr := auth.UserDelete(ctx, &pb.AuthUserDeleteRequest{Name: name})
			_, roleErr := auth.RoleDelete(ctx, &pb.AuthRoleDeleteRequest{Role: name})
			return errors.Join(keyErr, userErr, roleErr)
		})
	}

	return damaged.CreateAndDeleteUntilRepair(t, create, remove)
}
