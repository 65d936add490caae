package etcd_test

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"

	"tidal/node/api"
	"tidal/node/internal/format/history"
)

func TestErrorsHaveEtcdsTextsAndAreReported(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		g := newRig(t)
		conn := g.dial()
		for i, c := range []struct {
			code          api.Code
			requireLeader bool
			want          error
		}{
			{api.CodeNoOwner, false, rpctypes.ErrGRPCTimeout},
			{api.CodeNoOwner, true, rpctypes.ErrGRPCNoLeader},
			{api.CodeOutcomeUnknown, true, rpctypes.ErrGRPCTimeout},
			{api.CodeDiskFull, false, rpctypes.ErrGRPCNoSpace},
			{api.CodeForbidden, false, rpctypes.ErrGRPCPermissionDenied},
			{api.CodeTooMany, false, rpctypes.ErrGRPCRequestTooManyRequests},
			{api.CodeNotReady, false, status.Error(codes.Unavailable, "tidal: cause: hint")},
			{api.CodeNoHistory, false, status.Error(codes.FailedPrecondition, "tidal: cause: hint")},
			{api.CodeTableNotFound, false, status.Error(codes.FailedPrecondition,
				"tidal: the table etcd, which this client's etcd calls go to, does not exist: wait for its restore if it was lost; a new table needs tidal tables create etcd --history 1h")},
		} {
			g.owner.handle = func(context.Context, *api.Request) error {
				return &api.Error{Code: c.code, Message: "cause", Hint: "hint"}
			}
			ctx := t.Context()
			if c.requireLeader {
				ctx = metadata.AppendToOutgoingContext(ctx, "hasleader", "true")
			}
			requireStatus(t, put(ctx, conn), c.want)
			if got := g.reported(); len(got) != i+1 || got[i].Code != c.code {
				t.Fatalf("reported %+v after %s", got, c.code)
			}
		}
	})
}

func TestUnexpectedFailureHidesItsCause(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		g := newRig(t)
		for _, fail := range []func() error{func() error { return errors.New("secret") }, func() error { panic("secret") }} {
			g.owner.handle = func(context.Context, *api.Request) error { return fail() }
			if err := put(t.Context(), g.dial()); status.Code(err) != codes.Internal || strings.Contains(err.Error(), "secret") {
				t.Errorf("got %v", err)
			}
		}
	})
}

func TestOverloadDelaysCallUntilShortlyBeforeItsDeadline(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		g := newRig(t)
		conn, relief := g.dial(), time.Now().Add(15*time.Second)
		g.owner.handle = func(context.Context, *api.Request) error {
			if time.Now().Before(relief) {
				return &api.Error{Code: api.CodeTooMany, RetryAfter: time.Second}
			}
			return nil
		}
		short, cancel := context.WithTimeout(t.Context(), 3*time.Second)
		defer cancel()
		requireStatus(t, put(short, conn), rpctypes.ErrGRPCRequestTooManyRequests)
		long, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		must(t, put(long, conn))
		if got := g.reported(); len(got) != 2 || got[0].Code != api.CodeTooMany || got[1].Code != "" {
			t.Errorf("reported %+v, want each call once", got)
		}
	})
}

func TestRequestsCountAgainstBodyBudget(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		g := newRig(t)
		conn, release := g.dial(), g.block()
		first := startPut(t, conn)
		if g.Bodies() != 3 {
			t.Errorf("a put of 3 bytes is charged with %d", g.Bodies())
		}
		g.rows.Bodies().Limit = 5000
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		_, err := pb.NewKVClient(conn).Put(ctx, &pb.PutRequest{Key: []byte("k"), Value: make([]byte, 6000)})
		requireStatus(t, err, rpctypes.ErrGRPCRequestTooManyRequests)
		release()
		must(t, <-first)
		synctest.Wait()
		if g.Bodies() != 0 {
			t.Errorf("%d bytes are still charged", g.Bodies())
		}
	})
}

func TestInvalidRequestsAreRefused(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		kv, key := pb.NewKVClient(newRig(t).dial()), []byte("k")
		_, err := kv.Range(t.Context(), &pb.RangeRequest{Key: key, SortTarget: 5})
		requireStatus(t, err, rpctypes.ErrGRPCInvalidSortOption)
		_, err = kv.Range(t.Context(), &pb.RangeRequest{Key: key, SortOrder: -1})
		requireStatus(t, err, rpctypes.ErrGRPCInvalidSortOption)
		_, err = kv.Put(t.Context(), &pb.PutRequest{Key: key, Value: make([]byte, api.DefaultRequestBytes)})
		requireStatus(t, err, rpctypes.ErrGRPCRequestTooLarge)
		_, err = kv.Txn(t.Context(), &pb.TxnRequest{Success: []*pb.RequestOp{{}}})
		requireStatus(t, err, rpctypes.ErrGRPCKeyNotFound)
		if _, err = kv.Txn(t.Context(), &pb.TxnRequest{Compare: []*pb.Compare{{Key: key, Result: 4}}}); status.Code(err) != codes.InvalidArgument {
			t.Errorf("an unknown compare got %v", err)
		}
	})
}

// A new call in etcd's API must get a decision too: none may end as an unknown one.
func TestEachCallOfEtcdIsServedOrNamesAnAlternative(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		conn := newRig(t).dial()
		for _, service := range []grpc.ServiceDesc{pb.KV_ServiceDesc, pb.Lease_ServiceDesc, pb.Cluster_ServiceDesc, pb.Maintenance_ServiceDesc, pb.Auth_ServiceDesc} {
			for _, m := range service.Methods {
				err := conn.Invoke(t.Context(), "/"+service.ServiceName+"/"+m.MethodName, &pb.StatusRequest{}, &pb.DefragmentResponse{})
				if text := status.Convert(err).Message(); (status.Code(err) == codes.Unimplemented && !strings.Contains(text[len("tidal"):], "tidal ")) || strings.Contains(text, "etcd's services") {
					t.Errorf("%s: %v", m.MethodName, err)
				}
			}
		}
	})
}

func TestRenewalsRunConcurrentlyAndAreAnsweredInOrder(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		const leases = 100
		g := newRig(t)
		g.owner.handle = func(_ context.Context, req *api.Request) error {
			q, err := history.DecodeLeaseRequest(req.Value)
			<-time.After(200*time.Millisecond - time.Duration(q.ID)*time.Millisecond)
			return err
		}
		stream := g.renewingStream(t)
		begun := time.Now()
		for id := range int64(leases) {
			must(t, stream.Send(&pb.LeaseKeepAliveRequest{ID: id}))
		}
		must(t, stream.CloseSend())
		for id := range int64(leases) {
			if resp, err := stream.Recv(); err != nil || resp.GetID() != id || resp.GetTTL() != 5 {
				t.Fatalf("response %d: %v, %v", id, resp, err)
			}
		}
		if took := time.Since(begun); took > time.Second || len(g.reported()) != 1+leases {
			t.Errorf("the renewals took %v, and %d are reported", took, len(g.reported()))
		}
	})
}

func TestWatchIDsAreAssignedRefusedAndReusedAsInEtcd(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		stream, err := pb.NewWatchClient(newRig(t).dial()).Watch(t.Context())
		must(t, err)
		key := []byte("k")
		for _, req := range []*pb.WatchCreateRequest{
			{Key: key, WatchId: 1},
			{Key: key},
			{Key: key},
			{Key: key, WatchId: 1},
			{Key: key, RangeEnd: key},
			{Key: key, StartRevision: -1},
			nil,
			{Key: key, WatchId: 1},
		} {
			if req == nil {
				must(t, stream.Send(&pb.WatchRequest{RequestUnion: &pb.WatchRequest_CancelRequest{CancelRequest: &pb.WatchCancelRequest{WatchId: 1}}}))
			} else {
				must(t, stream.Send(&pb.WatchRequest{RequestUnion: &pb.WatchRequest_CreateRequest{CreateRequest: req}}))
			}
		}
		must(t, stream.CloseSend())
		for _, want := range []string{
			"1 true false ", "0 true false ", "2 true false ",
			"-1 true true mvcc: duplicate watch ID provided on the WatchStream",
			"-1 true true mvcc: watcher range is empty",
			"-1 true true etcdserver: mvcc: required revision has been compacted",
			"1 false true ", "1 true false ",
		} {
			r, err := stream.Recv()
			must(t, err)
			if got := fmt.Sprintf("%d %t %t %s", r.GetWatchId(), r.GetCreated(), r.GetCanceled(), r.GetCancelReason()); got != want {
				t.Fatalf("got %q, want %q", got, want)
			}
		}
	})
}

func TestMemberListHasNodesThatStayAndAlarmHasFullDisks(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		g := newRig(t)
		g.full = []string{"down"}
		conn := g.dial()
		list, err := pb.NewClusterClient(conn).MemberList(t.Context(), &pb.MemberListRequest{})
		must(t, err)
		m := list.GetMembers()
		if len(m) != 2 || m[0].GetClientURLs()[0] != "http://a" || m[1].GetClientURLs()[0] != "http://down" {
			t.Fatalf("the members are %v", m)
		}
		alarms, err := pb.NewMaintenanceClient(conn).Alarm(t.Context(), &pb.AlarmRequest{})
		must(t, err)
		if a := alarms.GetAlarms(); len(a) != 1 || a[0].GetMemberID() != m[1].GetID() || a[0].GetAlarm() != pb.AlarmType_NOSPACE {
			t.Errorf("the alarms are %v", a)
		}
		s, err := pb.NewMaintenanceClient(conn).Status(t.Context(), &pb.StatusRequest{})
		must(t, err)
		if s.GetLeader() != m[0].GetID() || s.GetHeader().GetMemberId() != m[0].GetID() || s.GetHeader().GetRevision() != revision || s.GetDbSize() == 0 {
			t.Errorf("the status is %v", s)
		}
	})
}
