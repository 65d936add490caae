//go:build unix

package recovery

import (
	"context"
	"errors"
	"fmt"
	"math"
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"tidal/node/api"
	"tidal/node/internal/disk/store"
	"tidal/node/internal/format/history"
	"tidal/node/internal/format/wire"
	"tidal/node/internal/placement/owner"
	"tidal/node/internal/raft/rafthost"
	"tidal/node/internal/raft/raftlog"
	"tidal/node/internal/rows/forward"
	"tidal/node/internal/rows/kv"
	"tidal/node/internal/state/table"
)

const walkedTable = 2

// walkStep is a request, its answer as describeAnswer writes it, and the table's rows after it.
type walkStep struct {
	req          api.Request
	answer, rows string
}

func plainSteps() []walkStep {
	batch := []api.Change{{Key: "b", Value: []byte("2")}, {Key: "c", Value: []byte("3")}}
	return []walkStep{
		{api.Request{Op: api.OpPut, Key: "a", Value: []byte("1")}, "", "a=1"},
		{api.Request{Op: api.OpGet, Key: "a"}, "size 1, value 1", "a=1"},
		{api.Request{Op: api.OpHead, Key: "a"}, "size 1", "a=1"},
		{api.Request{Op: api.OpBatch, Changes: batch}, "", "a=1 b=2 c=3"},
		{api.Request{Op: api.OpDelete, Key: "b"}, "", "a=1 c=3"},
		{api.Request{Op: api.OpScan, Range: api.Range{From: "b", Limit: 5}}, "row c", "a=1 c=3"},
	}
}

func historySteps() []walkStep {
	load := func(l history.Load) api.Request {
		return api.Request{Op: api.OpLoad, Value: history.AppendLoad(nil, &l)}
	}
	lease := func(op api.Op) api.Request {
		return api.Request{Op: op, Value: history.AppendLeaseRequest(nil, history.LeaseRequest{ID: 9, TTL: 60})}
	}
	txn := func(op api.Op, do history.Op) api.Request {
		return api.Request{Op: op, Value: history.AppendTxn(nil, &history.Txn{Then: []history.Op{do}})}
	}
	loaded := []history.Row{{Key: "l", Value: []byte("0"), Created: 3, Modified: 4, Writes: 2}}
	return []walkStep{
		{load(history.Load{Step: history.LoadBegin}), "revision 1", ""},
		{load(history.Load{Step: history.LoadRows, Rows: loaded}), "revision 4", "l=0"},
		{load(history.Load{Step: history.LoadOpen, Revision: 10}), "revision 10", "l=0"},
		{lease(api.OpGrant), "revision 10, lease 9", "l=0"},
		{txn(api.OpTxn, history.Op{Put: &history.Put{Key: "t", Value: []byte("1"), Lease: 9}}), "revision 11", "l=0 t=1"},
		{txn(api.OpQuery, history.Op{Range: &history.Range{Span: history.Span{From: "a"}, Revision: 10}}), "revision 11, row l", "l=0 t=1"},
		{api.Request{Op: api.OpPoll, Value: history.AppendPoll(nil, history.Poll{From: history.Cursor{Revision: 11}})}, "revision 11, event t", "l=0 t=1"},
		{lease(api.OpRenew), "revision 11, lease 9", "l=0 t=1"},
		{lease(api.OpLeases), "revision 11, lease 9", "l=0 t=1"},
		{api.Request{Op: api.OpCompact, Value: history.AppendCompact(nil, 11)}, "revision 11", "l=0 t=1"},
		{lease(api.OpRevoke), "revision 12", "l=0"},
	}
}

// Each request passes the codecs between nodes, kv, the owner, the log's codec and the state machine. Recovery must
// then find the same rows in the log alone.
func TestEveryOperationPassesTheWholeRowPath(t *testing.T) {
	source, err := os.ReadFile("../api/request.go")
	if err != nil {
		t.Fatal(err)
	}
	declared := regexp.MustCompile(`(?m)^\tOp[A-Z]\w*( Op = |$|\s+//)`).FindAll(source, -1)
	if len(declared) != len(api.Ops()) {
		t.Errorf("%d operations are declared, and api.Ops returns %d", len(declared), len(api.Ops()))
	}
	for _, op := range api.Ops() {
		if !slices.ContainsFunc(slices.Concat(plainSteps(), historySteps()), func(s walkStep) bool { return s.req.Op == op }) {
			t.Errorf("the operation %s has no step in this test", op)
		}
	}
	for name, steps := range map[string][]walkStep{
		"plain":   plainSteps(),
		"history": append(historySteps(), append([]walkStep{{api.Request{Op: api.OpDelete, Key: "l"}, "", ""}}, plainSteps()...)...),
	} {
		t.Run(name, func(t *testing.T) { synctest.Test(t, func(t *testing.T) { walk(t, steps) }) })
	}
}

func walk(t *testing.T, steps []walkStep) {
	t.Helper()
	db := memoryDB(t)
	level := func() uint64 { return wire.Levels().Max }
	sole := startOwner(t, db)
	rows := forward.NewServer(kv.New(kv.Options{Forwarded: sole, Level: level}), level)
	entry := forward.Client{Ask: func(ctx context.Context, _ string, m wire.Method, b []byte) ([]byte, error) {
		return rows.Answer(ctx, m, b)
	}}
	for i, s := range steps {
		s.req.Table, s.req.Principal, s.req.ID = "t", api.Principal{Role: api.RoleAdmin}, api.RequestID{byte(i + 1)}
		resp, err := entry.Forward(t.Context(), "a", &s.req)
		if err != nil {
			t.Fatalf("step %d, %s: %v", i, s.req.Op, err)
		}
		if got := describeAnswer(t, s.req.Op, resp); got != s.answer {
			t.Errorf("step %d, %s: the answer is %q, want %q", i, s.req.Op, got, s.answer)
		}
		synctest.Wait()
		stored, err := table.OpenSnapshot(db, walkedTable)
		noError(t, err)
		live, recovered := describeRows(t, stored.Rows), describeRows(t, logAlone(t, db).rows)
		noError(t, stored.Close())
		if live != s.rows || recovered != s.rows {
			t.Errorf("step %d, %s: the table has %q, and recovery finds %q; want %q", i, s.req.Op, live, recovered, s.rows)
		}
	}
}

// soleOwner is the router of a node that owns the table.
type soleOwner struct {
	kv.Forwarded

	tables *owner.Tables
}

func (o *soleOwner) Serve(ctx context.Context, req *api.Request) (*api.Response, error) {
	return o.tables.Execute(ctx, walkedTable, req)
}

func (*soleOwner) Send(string, []byte) {}

func startOwner(t *testing.T, db *store.DB) *soleOwner {
	t.Helper()
	o := &soleOwner{}
	stepper, err := rafthost.NewStepper(rafthost.Options{DB: db, Sender: o, Events: func(e rafthost.Event) { o.tables.Observe(e) }})
	noError(t, err)
	host := rafthost.NewHost(stepper, time.Hour) // no tick truncates the log
	o.tables = owner.New(owner.Options{Node: "a", DB: db, Host: host})
	done := make(chan error, 1)
	go func() { done <- host.Run(t.Context()) }()
	t.Cleanup(func() { noError(t, <-done) })
	info := &wire.Table{ID: walkedTable, Name: "t", First: []uint64{1}, Replicas: []wire.Replica{{Node: "a", ID: 1, Voter: true}}}
	noError(t, o.tables.Open(t.Context(), info))
	host.Campaign(walkedTable)
	synctest.Wait()
	return o
}

// logAlone returns a replica that has the log of db's, and has applied none of it.
func logAlone(t *testing.T, db *store.DB) *replica {
	t.Helper()
	log, err := raftlog.Open(db, walkedTable, raftlog.NewCache(0))
	noError(t, err)
	entries, err := log.Entries(1, log.Last()+1, math.MaxUint64)
	noError(t, err)
	return replicaOf(t, entries)
}

func describeRows(t *testing.T, rows func(func(api.Change, error) bool)) string {
	t.Helper()
	var all []string
	for row, err := range rows {
		noError(t, err)
		all = append(all, row.Key+"="+string(row.Value))
	}
	return strings.Join(all, " ")
}

func describeAnswer(t *testing.T, op api.Op, resp *api.Response) string {
	t.Helper()
	var parts []string
	if op > api.OpScan {
		a, err := history.AnswerIn(resp)
		noError(t, err)
		parts = append(parts, fmt.Sprint("revision ", a.Revision))
		for _, l := range a.Leases {
			parts = append(parts, fmt.Sprint("lease ", l.ID))
		}
		for _, e := range a.Events {
			parts = append(parts, "event "+e.Row.Key)
		}
		for _, r := range a.Result.Results {
			for _, row := range r.Rows {
				parts = append(parts, "row "+row.Key)
			}
		}
		return strings.Join(parts, ", ")
	}
	if resp.Size > 0 {
		parts = append(parts, fmt.Sprint("size ", resp.Size))
	}
	if len(resp.Value) > 0 {
		parts = append(parts, "value "+string(resp.Value))
	}
	for _, row := range resp.Rows {
		parts = append(parts, "row "+row.Key)
	}
	return strings.Join(parts, ", ")
}

func memoryDB(t *testing.T) *store.DB {
	t.Helper()
	db, err := store.Open("db", store.Options{FS: vfs.NewMem()})
	noError(t, err)
	t.Cleanup(func() { noError(t, db.Close()) })
	return db
}

func noError(t *testing.T, errs ...error) {
	t.Helper()
	if err := errors.Join(errs...); err != nil {
		t.Fatal(err)
	}
}
