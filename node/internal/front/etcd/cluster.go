package etcd

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"tidal/node/api"
	"tidal/node/internal/format/history"
)

// version is the release of etcd that clients take tidal for. Kubernetes relies on progress requests only from 3.5.13
// on, and Patroni parses each part as a number.
const version = "3.6.0"

// statusWait is the longest wait of Status for an owner. Operators ask for it when there is none.
const statusWait = time.Second

// leastSize is the lowest size that Status reports, because etcdctl divides by it.
const leastSize = 4 << 10

// table returns the caller's table as this node knows it, and a header without a revision. The calls that describe the
// cluster thus work without a quorum.
func (c *call) table() (Table, *pb.ResponseHeader, error) {
	t, ok := c.s.o.Table(c.Table)
	if !ok {
		return t, nil, &api.Error{Code: api.CodeTableNotFound, Message: "there is no table " + c.Table}
	}
	return t, c.s.header(history.Header{Table: t.ID, Term: t.Term}), nil
}

// memberList lists the nodes that stay in the cluster. Some clients replace their endpoints by the list, so it also
// has the nodes that are down or restart.
func (c *call) memberList(context.Context, *pb.MemberListRequest) (*pb.MemberListResponse, error) {
	_, h, err := c.table()
	if err != nil {
		return nil, err
	}
	out := &pb.MemberListResponse{Header: h}
	for _, m := range c.s.o.Members() {
		urls := []string{m.Address}
		if m.Lease != nil {
			urls[0] = m.Lease.Address
		}
		if !m.Leaving && urls[0] != "" {
			out.Members = append(out.Members, &pb.Member{ID: memberID(m.Node), Name: m.Node, PeerURLs: urls, ClientURLs: urls})
		}
	}
	return out, nil
}

func (c *call) status(ctx context.Context, _ *pb.StatusRequest) (*pb.StatusResponse, error) {
	ctx, cancel := context.WithTimeout(ctx, statusWait)
	defer cancel()
	a, err := c.s.o.Rows.CurrentRevision(ctx, c.Caller)
	if err != nil && !api.KindOf(api.CodeOf(err)).Route {
		return nil, err
	}
	t, h, err := c.table()
	if err != nil {
		return nil, err
	}
	size, err := c.s.o.DiskUsage(t.ID)
	if err != nil {
		return nil, fmt.Errorf("measure the replica: %w", err)
	}
	if t.SizeLimit > 0 { // alerts divide the size by the quota
		used, _ := c.s.o.Used(ctx, t.ID)
		size = cmp.Or(used, size)
	}
	size = max(size, leastSize)
	out := &pb.StatusResponse{
		Header: h, Version: version, StorageVersion: version, DbSize: int64(size), DbSizeInUse: int64(size),
		RaftTerm: t.Term, RaftIndex: t.Index, RaftAppliedIndex: t.Index, DowngradeInfo: &pb.DowngradeInfo{},
	}
	if a != nil {
		out.Header = c.s.header(a.Header)
	}
	if a != nil && t.Owner != "" {
		out.Leader = memberID(t.Owner)
	} else {
		out.Errors = append(out.Errors, rpctypes.ErrNoLeader.Error())
	}
	out.DbSizeQuota = t.SizeLimit
	for _, node := range c.withoutSpace(ctx, &t) {
		out.Errors = append(out.Errors, fmt.Sprintf("memberID:%d alarm:NOSPACE", memberID(node)))
	}
	return out, nil
}

// withoutSpace returns the nodes that have the alarm NOSPACE: those with a replica on a full disk, and the owner of a
// table at its size limit.
func (c *call) withoutSpace(ctx context.Context, t *Table) []string {
	if t.SizeLimit <= 0 || t.Owner == "" || slices.Contains(t.Full, t.Owner) {
		return t.Full
	}
	if _, full := c.s.o.Used(ctx, t.ID); full {
		return append(t.Full, t.Owner)
	}
	return t.Full
}

// alarm lists the nodes on which the table has no space. Such an alarm ends when there is space again, so disarming
// it succeeds and changes nothing.
func (c *call) alarm(ctx context.Context, req *pb.AlarmRequest) (*pb.AlarmResponse, error) {
	t, h, err := c.table()
	if err != nil {
		return nil, err
	}
	out := &pb.AlarmResponse{Header: h}
	switch req.GetAction() {
	case pb.AlarmRequest_GET:
		if req.GetAlarm() != pb.AlarmType_NONE && req.GetAlarm() != pb.AlarmType_NOSPACE {
			break
		}
		for _, node := range c.withoutSpace(ctx, &t) {
			out.Alarms = append(out.Alarms, &pb.AlarmMember{MemberID: memberID(node), Alarm: pb.AlarmType_NOSPACE})
		}
	case pb.AlarmRequest_DEACTIVATE:
	default:
		return nil, status.Error(codes.Unimplemented, "tidal raises and ends alarms by itself: tidal status shows their causes")
	}
	return out, nil
}

// defragment does nothing: the storage engine returns space by itself.
func (c *call) defragment(context.Context, *pb.DefragmentRequest) (*pb.DefragmentResponse, error) {
	_, h, err := c.table()
	return &pb.DefragmentResponse{Header: h}, err
}

// authenticate gives the answer after which clients that have a password continue without it.
func (*call) authenticate(context.Context, *pb.AuthenticateRequest) (*pb.AuthenticateResponse, error) {
	return nil, rpctypes.ErrGRPCAuthNotEnabled
}

func (c *call) authStatus(context.Context, *pb.AuthStatusRequest) (*pb.AuthStatusResponse, error) {
	_, h, err := c.table()
	return &pb.AuthStatusResponse{Header: h}, err
}
