package etcd

import (
	"context"
	"errors"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"

	"tidal/roll/internal/system"
)

// lockLeaseID spells "tidalrol". A lease without keys needs no right, changes no revision, and wakes no watch.
const lockLeaseID = 0x746964616c726f6c

// RollLock implements system.Cluster.
func (c *cluster) RollLock(system.Claim) system.RollLock {
	return &system.EntryLock{Entry: lockLease{client: c.client}}
}

// lockLease implements system.ExpiringEntry.
type lockLease struct{ client *client }

// call uses the plain connection, because the methods of etcd's client choose the id of a lease themselves.
func (l lockLease) call(ctx context.Context, request func(context.Context, pb.LeaseClient) error) error {
	return l.client.callAny(ctx, func(ctx context.Context, connected *clientv3.Client) error {
		return request(ctx, pb.NewLeaseClient(connected.ActiveConnection()))
	})
}

// Exists implements system.ExpiringEntry.
func (l lockLease) Exists(ctx context.Context) (exists bool, _ error) {
	err := l.call(ctx, func(ctx context.Context, leases pb.LeaseClient) error {
		answer, err := leases.LeaseTimeToLive(ctx, &pb.LeaseTimeToLiveRequest{ID: lockLeaseID})
		exists = answer.GetGrantedTTL() > 0
		return err
	})
	return exists, err
}

// Create implements system.ExpiringEntry.
func (l lockLease) Create(ctx context.Context) error {
	isTaken := false
	err := l.call(ctx, func(ctx context.Context, leases pb.LeaseClient) error {
		_, err := leases.LeaseGrant(ctx, &pb.LeaseGrantRequest{ID: lockLeaseID, TTL: int64(system.RollLockLife.Seconds())})
		isTaken = errors.Is(rpctypes.Error(err), rpctypes.ErrLeaseExist)
		return err
	})
	if isTaken {
		return system.ErrLockTaken
	}
	return err
}

// Renew implements system.ExpiringEntry.
func (l lockLease) Renew(ctx context.Context) (exists bool, _ error) {
	err := l.call(ctx, func(ctx context.Context, leases pb.LeaseClient) error {
		stream, err := leases.LeaseKeepAlive(ctx)
		if err != nil {
			return err
		}

		_ = stream.Send(&pb.LeaseKeepAliveRequest{ID: lockLeaseID}) // Recv returns the cause of a failure.
		answer, err := stream.Recv()
		exists = answer.GetTTL() > 0
		return err
	})
	return exists, err
}

// Remove implements system.ExpiringEntry.
func (l lockLease) Remove(ctx context.Context) error {
	return l.call(ctx, func(ctx context.Context, leases pb.LeaseClient) error {
		_, err := leases.LeaseRevoke(ctx, &pb.LeaseRevokeRequest{ID: lockLeaseID})
		return err
	})
}
