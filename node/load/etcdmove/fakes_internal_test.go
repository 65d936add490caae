package etcdmove

import (
	"bytes"
	"context"
	"encoding/json"
	"io"
	"maps"
	"net"
	"net/http"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/grpc/test/bufconn"
	"google.golang.org/protobuf/proto"

	"tidal/node/api"
	"tidal/node/client"
)

func must[T any](v T, err error) T {
	if err != nil {
		panic(err)
	}
	return v
}

// fakeEtcd is the connection to an etcd without leases. Each event is a revision, and the first is revision 2.
type fakeEtcd struct {
	mu        sync.Mutex
	cluster   uint64
	events    []*mvccpb.Event
	compacted int64 // the first revision that can be read
	downUntil time.Time
	onCall    func() // may be nil
}

func (e *fakeEtcd) change(f func()) {
	e.mu.Lock()
	defer e.mu.Unlock()
	f()
}

// put writes a key, or deletes it if the value is empty.
func (e *fakeEtcd) put(key, value string) {
	e.mu.Lock()
	defer e.mu.Unlock()
	e.putLocked(key, value)
}

func (e *fakeEtcd) putLocked(key, value string) {
	revision := e.revision() + 1
	event := &mvccpb.Event{
		Kv:     &mvccpb.KeyValue{Key: []byte(key), Value: []byte(value), CreateRevision: revision, ModRevision: revision, Version: 1},
		PrevKv: e.keysAt(revision - 1)[key],
	}
	if old := event.GetPrevKv(); old != nil {
		event.Kv.CreateRevision, event.Kv.Version = old.GetCreateRevision(), old.GetVersion()+1
	}
	if value == "" {
		event.Type = mvccpb.DELETE
	}
	e.events = append(e.events, event)
}

func (e *fakeEtcd) revision() int64 { return int64(len(e.events)) + 1 }

func (e *fakeEtcd) keysAt(revision int64) map[string]*mvccpb.KeyValue {
	keys := map[string]*mvccpb.KeyValue{}
	for _, event := range e.events[:revision-1] {
		keys[string(event.GetKv().GetKey())] = event.GetKv()
		if event.GetType() == mvccpb.DELETE {
			delete(keys, string(event.GetKv().GetKey()))
		}
	}
	return keys
}

func (e *fakeEtcd) reach(ctx context.Context) error {
	if e.onCall != nil {
		e.onCall()
	}
	if time.Now().Before(e.downUntil) {
		return status.Error(codes.Unavailable, "connection refused")
	}
	return ctx.Err()
}

func (e *fakeEtcd) Invoke(ctx context.Context, _ string, request, reply any, _ ...grpc.CallOption) error {
	e.mu.Lock()
	defer e.mu.Unlock()
	header := &pb.ResponseHeader{ClusterId: e.cluster, Revision: e.revision()}
	switch a := reply.(type) {
	case *pb.LeaseLeasesResponse:
		a.Header = header
	case *pb.RangeResponse:
		a.Header = header
		q := request.(*pb.RangeRequest)
		if q.GetRevision() != 0 && q.GetRevision() < e.compacted {
			return rpctypes.ErrGRPCCompacted
		}
		if !q.GetCountOnly() {
			e.fill(a, q)
		}
	}
	return e.reach(ctx)
}

func (e *fakeEtcd) fill(a *pb.RangeResponse, q *pb.RangeRequest) {
	keys := e.keysAt(q.GetRevision())
	for _, key := range slices.Sorted(maps.Keys(keys)) {
		switch {
		case key < string(q.GetKey()):
		case int64(len(a.GetKvs())) < q.GetLimit():
			a.Kvs = append(a.Kvs, keys[key])
		default:
			a.More = true
		}
	}
}

func (e *fakeEtcd) NewStream(ctx context.Context, _ *grpc.StreamDesc, _ string, _ ...grpc.CallOption) (grpc.ClientStream, error) {
	e.mu.Lock()
	defer e.mu.Unlock()
	return &fakeWatch{events: e.events}, e.reach(ctx)
}

func (*fakeEtcd) Close() error { return nil }

// fakeWatch sends one event at a time.
type fakeWatch struct {
	grpc.ClientStream

	events []*mvccpb.Event
}

func (w *fakeWatch) SendMsg(m any) error {
	w.events = w.events[m.(*pb.WatchRequest).GetCreateRequest().GetStartRevision()-2:]
	return nil
}

func (w *fakeWatch) RecvMsg(m any) error {
	proto.Merge(m.(*pb.WatchResponse), &pb.WatchResponse{Events: w.events[:1]})
	w.events = w.events[1:]
	return nil
}

// fakeTable is the HTTP API of a node, for one table that exists and takes no leases.
type fakeTable struct {
	mu       sync.Mutex
	rows     map[string]api.Change
	closed   bool
	revision int64
	loaded   int // lines so far
	onCall   func()
	// loadSizes has the bytes of each request that has loaded rows.
	loadSizes []int
}

// serve returns a client of the table.
func (f *fakeTable) serve(t *testing.T) *client.Client {
	t.Helper()
	port, server := bufconn.Listen(1<<20), &http.Server{Handler: f}
	go server.Serve(port)
	t.Cleanup(func() { server.Close() })
	c := must(client.New(client.Options{
		Endpoints: []string{"http://127.0.0.1:8433"},
		Dial:      func(ctx context.Context, _, _ string) (net.Conn, error) { return port.DialContext(ctx) },
	}))
	t.Cleanup(c.Close)
	return c
}

func (f *fakeTable) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	body, _ := io.ReadAll(r.Body)
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.onCall != nil {
		f.onCall()
	}
	out := json.NewEncoder(w)
	switch strings.TrimPrefix(r.URL.Path, "/v1/tables/copy") {
	case "/load/begin":
		if !f.closed && len(f.rows) > 0 {
			w.Header().Set("Content-Type", "application/problem+json")
			w.WriteHeader(http.StatusPreconditionFailed)
			must(0, out.Encode(api.Problem{Code: api.CodePreconditionFailed}))
			return
		}
		f.closed = true
	case "/load/rows":
		f.loadSizes = append(f.loadSizes, len(body))
		for line := range bytes.Lines(body) {
			f.loaded++
			row := must(api.ParseRowLine(line, f.loaded))
			f.rows[row.Key] = row
			if row.Delete {
				delete(f.rows, row.Key)
			}
		}
	case "/load/end":
		var end api.LoadEnd
		must(0, json.Unmarshal(body, &end))
		f.closed, f.revision = false, end.Revision
	case "/export":
		must(0, out.Encode(api.Export{Table: "copy", Closed: f.closed, Revision: f.revision}))
		for _, row := range f.rows {
			w.Write(api.AppendChange(nil, &row))
		}
		must(0, out.Encode(api.ExportEnd{Rows: int64(len(f.rows))}))
	default:
		must(0, out.Encode(api.Table{Name: "copy"}))
	}
}
