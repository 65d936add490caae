//go:build unix

package proxy_test

import (
	"context"
	"errors"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"golang.org/x/sync/errgroup"

	"tidal/cmd/tidal/e2e/inmemory"
	"tidal/node/api"
	"tidal/node/client"
	"tidal/node/proxy"
)

// maxRequests is the number of requests that a proxy sends at a time.
const maxRequests = 128

func (f *fixture) put(c *client.Client, key, value string) error {
	_, err := c.Put(f.Context(), table, key, []byte(value), client.WriteOptions{})
	return err
}

// watch opens an etcd watch of a key at the proxy. It has a deadline, so that a test cannot wait for ever.
func (f *fixture) watch(key string) pb.Watch_WatchClient {
	f.Helper()
	ctx, cancel := context.WithTimeout(f.Context(), 30*time.Second)
	f.Cleanup(cancel)
	stream, err := pb.NewWatchClient(f.etcd).Watch(ctx)
	f.check(err)
	create := &pb.WatchRequest_CreateRequest{CreateRequest: &pb.WatchCreateRequest{Key: []byte(key)}}
	f.check(stream.Send(&pb.WatchRequest{RequestUnion: create}))
	resp, err := stream.Recv()
	f.check(err)
	if !resp.GetCreated() || resp.GetCanceled() {
		f.Fatalf("the watch begins with %v", resp)
	}
	return stream
}

func (f *fixture) expectEvent(stream pb.Watch_WatchClient, value string) {
	f.Helper()
	resp, err := stream.Recv()
	f.check(err)
	if events := resp.GetEvents(); len(events) != 1 || string(events[0].GetKv().GetValue()) != value {
		f.Errorf("the watch got %v, want the value %q", resp, value)
	}
}

// startSlowRequests sends puts that do not reach the node until finish is called. All of them must then succeed.
func (f *fixture) startSlowRequests(count int) (finish func()) {
	f.Helper()
	var requests errgroup.Group
	for range count {
		requests.Go(func() error { return f.put(f.rows, slowKey, "v") })
	}
	synctest.Wait()
	want := int64(min(count, maxRequests))
	if sent := f.held.Load(); sent != want {
		f.Errorf("the proxy has sent %d of %d requests, want %d", sent, count, want)
	}
	return func() {
		f.Helper()
		close(f.release)
		f.check(requests.Wait())
	}
}

func TestAnswersAndRefusalsOfTheNodeReachTheClient(t *testing.T) {
	withProxy(t, func(f *fixture) {
		_, err := pb.NewKVClient(f.etcd).Put(f.Context(), &pb.PutRequest{Key: []byte("k"), Value: []byte("v")})
		f.check(err)
		row, err := f.rows.Get(f.Context(), table, "k", client.ReadOptions{})
		f.check(err)
		if string(row.Value) != "v" {
			f.Errorf("the row is %+v", row)
		}
		_, err = f.rows.Put(f.Context(), table, "k", nil, client.WriteOptions{IfAbsent: true})
		if api.CodeOf(err) != api.CodePreconditionFailed {
			f.Errorf("a put with a false condition got %v", err)
		}
	})
}

func TestWriteWhoseAnswerIsLostIsAppliedOnce(t *testing.T) {
	withProxy(t, func(f *fixture) {
		before, err := f.direct.CurrentVersion(f.Context(), table)
		f.check(err)
		f.answersToLose.Store(5) // net/http by itself repeats the write once for each idle connection
		f.check(f.put(f.rows, "k", "v"))
		if f.answersToLose.Load() > 0 {
			f.Fatal("the put has ended before all answers were lost")
		}
		after, err := f.direct.CurrentVersion(f.Context(), table)
		f.check(err)
		if after.Index != before.Index+1 {
			f.Errorf("one put has moved the table from version %s to %s", before, after)
		}
	})
}

func TestWriteAndWatchOutlastAShortOutage(t *testing.T) {
	withProxy(t, func(f *fixture) {
		stream := f.watch("k")
		f.down.Store(true)
		time.AfterFunc(api.Patience/2, func() { f.down.Store(false) })
		// This event ends the poll that is already at the node, so the next poll meets the outage.
		f.check(f.put(f.direct, "k", "first"))
		f.expectEvent(stream, "first")
		f.check(f.put(f.rows, "k", "second"))
		f.expectEvent(stream, "second")
	})
}

func TestProxyIsReadyOnlyWhileANodeAnswers(t *testing.T) {
	withProxy(t, func(f *fixture) {
		f.down.Store(true)
		f.awaitHealth("unavailable")
		f.down.Store(false)
		f.awaitHealth("ok")
		if calls := f.readyCalls.Load(); calls != 1 {
			f.Errorf("Ready was called %d times", calls)
		}
	})
}

func TestRenewalPassesSlowRequests(t *testing.T) {
	withProxy(t, func(f *fixture) {
		lease, err := f.rows.GrantLease(f.Context(), table, time.Minute)
		f.check(err)
		finish := f.startSlowRequests(maxRequests + 1)
		defer finish()

		// The renewal must not get through merely because the slow requests have timed out.
		ctx, cancel := context.WithTimeout(f.Context(), api.Patience/8)
		defer cancel()
		if _, err = f.rows.RenewLease(ctx, table, lease.ID); err != nil {
			f.Errorf("the renewal: %v", err)
		}
	})
}

func TestWatchPassesSlowRequests(t *testing.T) {
	withProxy(t, func(f *fixture) {
		stream := f.watch("k")
		synctest.Wait()
		finish := f.startSlowRequests(maxRequests + 1)
		defer finish()
		for _, value := range []string{"first", "second"} { // the second needs a new poll
			f.check(f.put(f.direct, "k", value))
			f.expectEvent(stream, value)
		}
	})
}

// The node goes on serving the polls of the former table, so only the proxy can end the watch.
func TestChangedEtcdTableEndsWatchesAlthoughTheOldGrantStays(t *testing.T) {
	withProxy(t, func(f *fixture) {
		f.create("next")
		stream := f.watch("k")
		for _, name := range []string{table, "next"} {
			_, err := f.direct.Grant(f.Context(), "local", api.AccessGrant{Tables: []string{name}, Role: "writer", Etcd: true})
			f.check(err)
		}
		if resp, err := stream.Recv(); !errors.Is(err, rpctypes.ErrGRPCPermissionDenied) {
			f.Errorf("the watch of the former table got %v, %v", resp, err)
		}

		stream = f.watch("k")
		f.check(f.put(f.rows, "k", "in the former table"))
		_, err := f.rows.Put(f.Context(), "next", "k", []byte("in the next table"), client.WriteOptions{})
		f.check(err)
		f.expectEvent(stream, "in the next table")
	})
}

func TestStoppingProxyLetsRequestsFinish(t *testing.T) {
	withProxy(t, func(f *fixture) {
		finish := f.startSlowRequests(1)
		f.stopProxy()
		<-time.After(api.Patience / 2)
		finish()
	})
}

func TestListenerThatOtherMachinesCouldReachIsRefused(t *testing.T) {
	withProxy(t, func(f *fixture) {
		ctx, cancel := context.WithTimeout(f.Context(), time.Second)
		defer cancel()
		for _, ip := range []string{"0.0.0.0", "::", "192.0.2.1"} {
			err := proxy.Run(ctx, f.proxyOptions(inmemory.NewPort(ip, 3)))
			if err == nil || !strings.Contains(err.Error(), "neither a loopback address") {
				f.Errorf("a proxy on %s: %v", ip, err)
			}
		}
	})
}

func (f *fixture) etcdPut() error {
	_, err := pb.NewKVClient(f.etcd).Put(f.Context(), &pb.PutRequest{Key: []byte("k")})
	return err
}

func (f *fixture) grant(name string, etcd bool) {
	f.Helper()
	_, err := f.direct.Grant(f.Context(), "local", api.AccessGrant{Tables: []string{name}, Role: "writer", Etcd: etcd})
	f.check(err)
}

func TestNoEtcdCallReachesTheFormerEtcdTable(t *testing.T) {
	withProxy(t, func(f *fixture) {
		f.create("next")
		f.grant(table, true)
		f.grant("next", true)
		failed := f.etcdPut()
		if _, err := f.direct.Get(f.Context(), table, "k", client.ReadOptions{}); api.CodeOf(err) != api.CodeRowNotFound {
			f.Errorf("the put got %v, and a read of the former table %v", failed, err)
		}
	})
}

func TestFirstRequestToARecreatedTableSucceeds(t *testing.T) {
	withProxy(t, func(f *fixture) {
		recreate := func() api.Version {
			_, err := f.rows.Table(f.Context(), table)
			f.check(err)
			f.check(f.direct.DropTable(f.Context(), table))
			f.create(table)
			version, err := f.direct.CurrentVersion(f.Context(), table)
			f.check(err)
			return version
		}
		for _, o := range []client.WriteOptions{{Key: "once"}, {TTL: time.Minute}} {
			recreate()
			_, err := f.rows.Put(f.Context(), table, "k", nil, o)
			f.check(err)
		}
		recreate()
		_, err := f.rows.CurrentVersion(f.Context(), table)
		f.check(err)
		version := recreate()
		_, err = f.rows.Page(f.Context(), table, client.ScanOptions{At: version})
		f.check(err)
	})
}

func TestSuccessorOfTheClusterEndsWatchesAsCompactedAndGivesItsID(t *testing.T) {
	for _, hasTable := range []bool{true, false} {
		withProxy(t, func(f *fixture) {
			clusterID := func() uint64 {
				resp, err := pb.NewKVClient(f.etcd).Range(f.Context(), &pb.RangeRequest{Key: []byte("k")})
				f.check(err)
				return resp.GetHeader().GetClusterId()
			}
			former, stream := clusterID(), f.watch("k")
			port := inmemory.StartNode(f.T)
			f.direct = f.newClient(client.Options{Endpoints: []string{port.URL()}, Dial: port.Dial})
			if hasTable {
				f.create(table)
				f.check(f.put(f.direct, "k", "of the successor"))
			}
			f.successor.Store(port)
			if resp, err := stream.Recv(); !resp.GetCanceled() || resp.GetCompactRevision() == 0 {
				f.Fatalf("the watch got %v, %v", resp, err)
			}
			f.create(table)
			if clusterID() == former {
				f.Error("the header has the former cluster's id")
			}
			stream = f.watch("k")
			f.check(f.etcdPut())
			f.expectEvent(stream, "")
		})
	}
}
