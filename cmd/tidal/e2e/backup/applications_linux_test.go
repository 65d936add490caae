package backup_test

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"tidal/cmd/tidal/e2e/harness/rig"
	"tidal/cmd/tidal/e2e/tier"
	"tidal/node/api"
	"tidal/node/client"
	"tidal/node/kit/sleep"
)

// applications keep using tables, and record each answer that only an incomplete table would give.
type applications struct {
	t       *testing.T
	running sync.WaitGroup
	served  []*atomic.Int64 // steps of each that have succeeded
}

var errIncomplete = errors.New("the table is incomplete")

// start repeats a step, which writes one row and then reads the table's last one, until the test ends.
func (a *applications) start(name string, step func(context.Context) error) {
	served := new(atomic.Int64)
	a.served = append(a.served, served)
	a.running.Go(func() {
		for sleep.For(a.t.Context(), 20*time.Millisecond) {
			ctx, cancel := context.WithTimeout(a.t.Context(), 10*time.Second)
			err := step(ctx)
			cancel()
			if err == nil {
				served.Add(1)
			}
			if errors.Is(err, errIncomplete) {
				a.t.Errorf("%s: %v", name, err)
				return
			}
		}
	})
}

func (a *applications) awaitServed() {
	for i, served := range a.served {
		before := served.Load()
		rig.Eventually(a.t, time.Minute, func() error {
			if served.Load() == before && !a.t.Failed() {
				return fmt.Errorf("application %d is not served", i)
			}
			return nil
		})
	}
}

func nativeStep(cl *client.Client, table, lastKey string) func(context.Context) error {
	return func(ctx context.Context) error {
		_, putErr := cl.Put(ctx, table, "heartbeat", nil, client.WriteOptions{})
		_, getErr := cl.Get(ctx, table, lastKey, client.ReadOptions{Local: true})
		if api.CodeOf(getErr) == api.CodeRowNotFound {
			return errIncomplete
		}
		return cmp.Or(putErr, getErr)
	}
}

func etcdStep(kv pb.KVClient, lastKey string) func(context.Context) error {
	return func(ctx context.Context) error {
		_, putErr := kv.Put(ctx, &pb.PutRequest{Key: []byte("heartbeat")})
		found, getErr := kv.Range(ctx, &pb.RangeRequest{Key: []byte(lastKey)})
		if getErr == nil && found.GetCount() == 0 {
			return errIncomplete
		}
		return cmp.Or(putErr, getErr)
	}
}

// resumeWatch returns the first answer to a watch that ends it. Like etcd's client, it reconnects only after Unavailable.
func resumeWatch(ctx context.Context, k keyspace, revision int64) (*pb.WatchResponse, error) {
	create := &pb.WatchCreateRequest{Key: []byte("quiet"), StartRevision: revision}
	for {
		var response *pb.WatchResponse
		stream, err := pb.NewWatchClient(k.conn).Watch(ctx)
		if err == nil {
			_ = stream.Send(&pb.WatchRequest{RequestUnion: &pb.WatchRequest_CreateRequest{CreateRequest: create}}) // Recv has the error
		}
		for err == nil && !response.GetCanceled() {
			response, err = stream.Recv()
		}
		if status.Code(err) != codes.Unavailable || !sleep.For(ctx, 100*time.Millisecond) {
			return response, err
		}
	}
}

func TestApplicationsThatNeverStopFindTablesUnavailableOrCompleteAfterAllVolumesAreLost(t *testing.T) {
	tier.SkipBelow(t, tier.Release)
	const rows = 30_000
	d := newDrill(t)
	admin := d.ClientOf(t, d.Nodes...)
	d.mustShell(d.Nodes[0], "tidal tables create etcd --history 1h")
	apps := &applications{t: t}
	t.Cleanup(apps.running.Wait)
	lastKey := smallRow(rows - 1).Key
	var follower *client.Client
	for _, table := range []string{"etcd", "orders"} {
		loadSmallRows(t, admin, table, rows)
		d.mustShell(d.Nodes[0], "tidal tables check "+table) // every replica has the rows
		for _, streams := range []bool{false, true} {
			cl, err := client.New(client.Options{Endpoints: admin.Endpoints(), TLS: d.TLS, Follow: true, Streams: streams})
			succeed(t, err)
			t.Cleanup(cl.Close)
			apps.start(fmt.Sprintf("table %s, streams: %t", table, streams), nativeStep(cl, table, lastKey))
			follower = cl
		}
	}
	d.mustShell(d.Nodes[0], "tidal access grant app=writer --table etcd --etcd")
	k := keyspaceOf(t, d.Cluster, d.NewClient(t, "app"), d.Nodes[0])
	apps.start("etcd's API", etcdStep(pb.NewKVClient(k.conn), lastKey))
	revision := k.put("quiet", nil, 0)
	compacted := false
	apps.start("a watch", func(context.Context) error {
		if compacted {
			return nil
		}
		response, err := resumeWatch(t.Context(), k, revision)
		if response.GetCompactRevision() == 0 {
			return fmt.Errorf("%w: the watch has ended with %v", errIncomplete, status.Convert(err))
		}
		compacted = true
		return nil
	})
	d.mustShell(d.Nodes[0], "tidal backup create full.gz")

	d.DestroyDisks(t, d.Nodes...)
	d.StartAll(t)
	rig.Eventually(t, time.Minute, func() error {
		_, nativeErr := follower.Get(t.Context(), "orders", lastKey, client.ReadOptions{})
		_, etcdErr := pb.NewKVClient(k.conn).Range(t.Context(), &pb.RangeRequest{Key: []byte(lastKey)})
		if api.CodeOf(nativeErr) != api.CodeTableNotFound || status.Code(etcdErr) != codes.FailedPrecondition {
			return errors.Join(errors.New("the applications have not found the empty cluster"), nativeErr, etcdErr)
		}
		return nil
	})
	d.follow("Everything is lost", 0)
	apps.awaitServed()
	if got := len(rig.ScanTable(t, follower, "orders", client.ScanOptions{})); got != rows+1 {
		t.Errorf("the table has %d rows", got)
	}
}
