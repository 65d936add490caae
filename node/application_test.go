package node_test

import (
	"context"
	"errors"
	"fmt"
	"iter"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"tidal/node/api"
	"tidal/node/client"
	"tidal/pki"
)

// application is a client of one node, with a history table of its own.
type application struct {
	*client.Client

	t     *testing.T
	c     *testCluster
	table string
}

// This test uses the native API of history tables through the Go client. Its parts share a node.
func TestApplicationUsesHistoryTables(t *testing.T) {
	t.Parallel()
	c := newTestCluster(t, "a")
	c.secureBy(pki.Plan{Cluster: "test", Clients: []pki.Client{{Name: "reader", Role: "reader"}}})
	c.start("a")
	c.ready("a")
	c.openAccess()
	for name, f := range map[string]func(*application){
		"transaction-runs-one-branch-once":     (*application).transactions,
		"put-with-ttl-keeps-its-conditions":    (*application).expiringPuts,
		"rows-expire-and-leave-no-lease":       (*application).expiry,
		"scan-at-a-version-shows-one-moment":   (*application).scans,
		"batch-checks-if-version":              (*application).batchConditions,
		"plain-table-names-the-command":        (*application).plainTable,
		"lock-passes-on-in-order":              (*application).locks,
		"lock-is-lost-with-its-row":            (*application).lostLock,
		"reader-reads-but-cannot-write":        (*application).reader,
		"watch-ends-when-its-table-is-dropped": (*application).droppedWatch,
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			a := &application{Client: c.streaming("admin", "a"), t: t, c: c, table: name}
			_, _, err := a.PutTable(t.Context(), name, api.TableSettings{History: "1h"})
			a.must(err)
			f(a)
		})
	}
}

func (a *application) must(err error) {
	a.t.Helper()
	if err != nil {
		a.t.Fatal(err)
	}
}

func (a *application) wantCode(err error, code api.Code) {
	a.t.Helper()
	if api.CodeOf(err) != code {
		a.t.Errorf("got %v, want %s", err, code)
	}
}

func (a *application) put(key, value string, o client.WriteOptions) api.Version {
	a.t.Helper()
	v, err := a.Put(a.t.Context(), a.table, key, []byte(value), o)
	a.must(err)
	return v
}

func (a *application) txn(t api.Txn, key string) api.TxnResult {
	a.t.Helper()
	result, err := a.Txn(a.t.Context(), a.table, t, client.BatchOptions{Key: key})
	a.must(err)
	return result
}

// pull returns a function that gives the next item of a sequence.
func pull[T any](a *application, seq iter.Seq2[T, error]) func() T {
	next, stop := iter.Pull2(seq)
	a.t.Cleanup(stop)
	return func() T {
		a.t.Helper()
		v, err, _ := next()
		a.must(err)
		return v
	}
}

func (a *application) transactions() {
	created := a.put("job", "new", client.WriteOptions{})
	v := a.put("job", "", client.WriteOptions{})
	foreign := api.Version{Table: v.Table + 100, Index: v.Index}
	for want, conditions := range map[bool][]api.Condition{
		true: {{Key: "job", Version: v}, {Key: "job", Created: created}, {Key: "job", Value: []byte{}}, {Key: "job", Exists: new(true)}, {Key: "no", Exists: new(false)}},
		false: {
			{Key: "job", Version: created},
			{Key: "job", Version: foreign},
			{Key: "job", Created: v},
			{Key: "job", Value: []byte("new")},
			{Key: "no", Value: []byte{}},
			{Key: "job", Exists: new(false)},
			{Key: "no", Exists: new(true)},
		},
	} {
		for _, c := range conditions {
			if got := a.txn(api.Txn{If: []api.Condition{c}}, ""); got.Succeeded != want || got.Version != v {
				a.t.Errorf("%+v: %+v", c, got)
			}
		}
	}
	finish := api.Txn{
		If:   []api.Condition{{Key: "job", Version: v}},
		Then: []api.Operation{{Key: "job", Delete: true}, {Key: "r/\xff", Value: []byte{0xfe}}, {Key: "r/\xff2"}, {Prefix: "r/", Get: true, Limit: 1}},
		Else: []api.Operation{{Key: "job", Get: true}},
	}
	next := api.Version{Table: v.Table, Index: v.Index + 1}
	want := api.TxnResult{Succeeded: true, Version: next, Results: []api.OperationResult{
		{Deleted: 1}, {}, {}, {Rows: []api.HistoryRow{{Key: "r/\xff", Value: []byte{0xfe}, Version: next, Created: next}}, More: true},
	}}
	for range 2 {
		if diff := cmp.Diff(want, a.txn(finish, "finish")); diff != "" {
			a.t.Error(diff)
		}
	}
	if diff := cmp.Diff(api.TxnResult{Version: next, Results: []api.OperationResult{{Rows: []api.HistoryRow{}}}}, a.txn(finish, "")); diff != "" {
		a.t.Error(diff)
	}
	d, err := a.DeletePrefix(a.t.Context(), a.table, "r/", client.BatchOptions{})
	a.must(err)
	if d.Deleted != 2 || d.Version.Index != next.Index+1 {
		a.t.Errorf("%+v", d)
	}
	_, err = a.DeletePrefix(a.t.Context(), a.table, "", client.BatchOptions{})
	a.wantCode(err, api.CodeBadRequest)
}

func (a *application) expiringPuts() {
	refused := func(key string, o client.WriteOptions, current api.Version) {
		a.t.Helper()
		o.TTL = time.Hour
		_, err := a.Put(a.t.Context(), a.table, key, nil, o)
		if e := api.AsError(err); e.Code != api.CodePreconditionFailed || e.At != current {
			a.t.Errorf("%+v: %v, at %s", o, err, e.At)
		}
	}
	refused("k", client.WriteOptions{IfExists: true}, api.Version{})
	first := a.put("k", "1", client.WriteOptions{TTL: time.Hour, IfAbsent: true, Key: "once"})
	if again := a.put("k", "1", client.WriteOptions{TTL: time.Hour, IfAbsent: true, Key: "once"}); again != first {
		a.t.Errorf("the repeated put has version %s, the first %s", again, first)
	}
	refused("k", client.WriteOptions{IfAbsent: true}, first)
	second := a.put("k", "2", client.WriteOptions{TTL: time.Hour, IfMatch: []api.Version{{Table: first.Table, Index: 99}, first}})
	refused("k", client.WriteOptions{IfMatch: []api.Version{first}}, second)
	refused("none", client.WriteOptions{IfMatch: []api.Version{{Table: first.Table}}}, api.Version{})
	a.put("k", "3", client.WriteOptions{TTL: time.Hour, IfExists: true})
	_, err := a.Put(a.t.Context(), a.table, "k", nil, client.WriteOptions{Lease: 7})
	a.wantCode(err, api.CodeLeaseNotFound)
	status, _, _ := a.c.send(http.MethodPost, "a", "/v1/tables/"+a.table+"/rows", `{"key":"a","value":""}`, http.Header{"Tidal-Ttl": {"5s"}})
	if status != http.StatusBadRequest {
		a.t.Errorf("a batch with a TTL: %d", status)
	}
}

func (a *application) expiry() {
	ctx := a.t.Context()
	next := pull(a, a.Watch(ctx, a.table, client.WatchOptions{Previous: true}))
	next()
	s, err := a.NewSession(ctx, a.table, 20*time.Second)
	a.must(err)
	granted := s.Expires()
	a.put("session", "", client.WriteOptions{Lease: s.Lease()})
	a.put("kept", "", client.WriteOptions{TTL: time.Hour})
	a.put("kept", "", client.WriteOptions{})
	a.put("short", "1", client.WriteOptions{TTL: time.Hour})
	a.put("short", "1", client.WriteOptions{TTL: 2 * time.Hour})
	if list, _ := a.Leases(ctx, a.table, 1); list.Count != 2 || len(list.Leases) != 1 {
		a.t.Errorf("want the leases of two rows: %+v", list)
	}
	sent := time.Now()
	a.put("short", "2", client.WriteOptions{TTL: 2100 * time.Millisecond})
	deleted := func() api.RowChange {
		for {
			if r := next(); len(r.Changes) > 0 && r.Changes[0].Deleted {
				return r.Changes[0]
			}
		}
	}
	if c := deleted(); c.Key != "short" || string(c.Previous.Value) != "2" || time.Since(sent) < 3*time.Second {
		a.t.Errorf("after %v: %+v", time.Since(sent), c)
	}
	a.c.await("the session renews its lease", func() (bool, string) { return s.Expires().After(granted), "it has not" })
	if l, failed := a.Lease(ctx, a.table, s.Lease()); failed != nil || !cmp.Equal(l.Keys, []string{"session"}) {
		a.t.Errorf("%+v, %v", l, failed)
	}
	a.must(errors.Join(s.Close(ctx), s.Close(ctx)))
	if c := deleted(); c.Key != "session" {
		a.t.Errorf("%+v", c)
	}
	if list, failed := a.Leases(ctx, a.table, 1); failed != nil || list.Count != 0 {
		a.t.Errorf("%+v, %v", list, failed)
	}
}

func (a *application) scans() {
	ctx, large := a.t.Context(), strings.Repeat("v", 600<<10)
	var at api.Version
	for _, key := range []string{"a", "p/1", "p/2", "p/3", "q"} {
		at = a.put(key, large, client.WriteOptions{})
	}
	a.must(a.Delete(ctx, a.table, "p/3", client.WriteOptions{}))
	o := client.ScanOptions{Prefix: "p/", At: at}
	if p, err := a.Page(ctx, a.table, o); err != nil || len(p.Rows) != 2 || p.Next != "p/2" || p.Version != at {
		a.t.Errorf("a page ends at 1 MiB: %d rows, next %q, version %s, %v", len(p.Rows), p.Next, p.Version, err)
	}
	for want, o := range map[string]client.ScanOptions{
		"p/1=614400 p/2=614400 p/3=614400 ": o, "p/1=0 p/2=0 p/3=0 ": {Prefix: "p/", At: at, KeysOnly: true}, "a=0 p/1=0 p/2=0 q=0 ": {KeysOnly: true},
	} {
		var got strings.Builder
		for row, err := range a.Rows(ctx, a.table, o) {
			a.must(err)
			fmt.Fprintf(&got, "%s=%d ", row.Key, len(row.Value))
		}
		if n, err := a.Count(ctx, a.table, o); got.String() != want || err != nil || int(n) != strings.Count(want, "=") {
			a.t.Errorf("%s, count %d, %v; want %s", &got, n, err, want)
		}
	}
	_, body, h := a.c.do(http.MethodGet, "a", "/v1/tables/"+a.table+"/rows?at=now&limit=1&keys_only=true", nil)
	now, err := a.CurrentVersion(ctx, a.table)
	a.must(err)
	if !strings.Contains(h.Get("Link"), "at="+now.String()) || strings.Contains(string(body), "value") {
		a.t.Errorf("%s\n%s", h.Get("Link"), body)
	}
	_, err = a.Page(ctx, a.table, client.ScanOptions{At: api.Version{Table: at.Table + 100, Index: 2}})
	a.wantCode(err, api.CodeCompacted)
}

func (a *application) batchConditions() {
	_, _, err := a.PutTable(a.t.Context(), "batch-plain", api.TableSettings{NoHistory: true})
	a.must(err)
	for _, a.table = range []string{a.table, "batch-plain"} {
		old := a.put("k", "old", client.WriteOptions{})
		newer := a.put("k", "newer", client.WriteOptions{})
		_, err = a.Batch(a.t.Context(), a.table, []api.Change{{Key: "other"}, {Key: "k", Delete: true, IfVersion: old}}, client.BatchOptions{})
		a.wantCode(err, api.CodePreconditionFailed)
		if !strings.Contains(fmt.Sprint(err), `change 2 of the batch: row "k"`) {
			a.t.Error(err)
		}
		_, err = a.Batch(a.t.Context(), a.table, []api.Change{{Key: "k", Delete: true, IfVersion: newer}}, client.BatchOptions{})
		a.must(err)
		if p, failed := a.Page(a.t.Context(), a.table, client.ScanOptions{}); failed != nil || len(p.Rows) != 0 {
			a.t.Errorf("%+v, %v", p, failed)
		}
	}
}

func (a *application) plainTable() {
	_, _, err := a.PutTable(a.t.Context(), "plain", api.TableSettings{NoHistory: true})
	a.must(err)
	for line, body := range map[string]string{
		"GET changes": "", "POST txn": `{"then":[{"key":"a","value":""}]}`, "DELETE rows?prefix=a": "", "GET rows?at=now": "",
		"PUT rows/k": "", "GET leases": "", "POST leases": `{"ttl":"5s"}`, "GET leases/1": "", "POST leases/1/renew": "", "DELETE leases/1": "", "GET locks": "",
	} {
		method, path, _ := strings.Cut(line, " ")
		h := http.Header{}
		if method == http.MethodPut {
			h.Set(api.HeaderTTL, "5s")
		}
		if status, got, _ := a.c.send(method, "a", "/v1/tables/plain/"+path, body, h); status != http.StatusConflict || !strings.Contains(string(got), "tidal tables history plain 1h") {
			a.t.Errorf("%s: %d %s", line, status, got)
		}
	}
	for _, key := range []string{"a", "b", "c"} {
		a.c.send(http.MethodPut, "a", "/v1/tables/plain/rows/"+key, "v", nil)
	}
	if _, got, _ := a.c.send(http.MethodGet, "a", "/v1/tables/plain/rows?count=true&after=a", "", nil); !strings.Contains(string(got), `{"rows":[],"count":2}`) {
		a.t.Errorf("the count is %s", got)
	}
}

func (a *application) locks() {
	ctx := a.t.Context()
	leader := pull(a, a.Leaders(ctx, a.table, "l"))
	if row := leader(); row.Key != "" {
		a.t.Errorf("before any contender: %+v", row)
	}
	holder, err := a.Lock(ctx, a.table, "l", client.LockOptions{Value: []byte("0")})
	a.must(err)
	if _, err = a.Lock(ctx, a.table, "l", client.LockOptions{NoWait: true}); !errors.Is(err, client.ErrLocked) {
		a.t.Errorf("without waiting: %v", err)
	}
	contenders := func(n int) {
		a.c.await("the contenders", func() (bool, string) {
			list, failed := a.Locks(ctx, a.table)
			return len(list.Locks) == 1 && list.Locks[0].Waiters == n && list.Locks[0].Holder.Created.Index == holder.Token(), fmt.Sprint(list, failed)
		})
	}
	got := make(chan *client.Lock)
	leaving, leave := context.WithCancel(ctx)
	for i, waits := range []context.Context{ctx, leaving, ctx} {
		go func() {
			l, _ := a.Lock(waits, a.table, "l", client.LockOptions{Value: fmt.Append(nil, i+1)})
			got <- l
		}()
		contenders(i + 1)
	}
	leave()
	if <-got != nil {
		a.t.Fatal("two contenders hold the lock")
	}
	contenders(2)
	for _, want := range []string{"0", "1"} {
		if row := leader(); string(row.Value) != want || row.Created.Index != holder.Token() || !a.txn(api.Txn{If: []api.Condition{holder.Held()}}, "").Succeeded {
			a.t.Errorf("the leader is %+v, want %s with token %d", row, want, holder.Token())
		}
		a.must(holder.Unlock(ctx))
		next := <-got
		if next.Token() <= holder.Token() || a.txn(api.Txn{If: []api.Condition{holder.Held()}}, "").Succeeded {
			a.t.Errorf("token %d follows %d, or that one still holds", next.Token(), holder.Token())
		}
		holder = next
	}
	a.must(holder.Unlock(ctx))
}

func (a *application) lostLock() {
	l, err := a.Lock(a.t.Context(), a.table, "l", client.LockOptions{TTL: time.Hour})
	a.must(err)
	held, cancel := l.Context(a.t.Context())
	defer cancel()
	a.must(a.Delete(a.t.Context(), a.table, l.Held().Key, client.WriteOptions{}))
	a.c.await("the end of the lock's context", func() (bool, string) { return errors.Is(context.Cause(held), client.ErrSessionEnded), "" })
	a.must(l.Unlock(held))
}

func (a *application) reader() {
	a.Client = a.c.streaming("reader", "a")
	a.txn(api.Txn{Then: []api.Operation{{Key: "k", Get: true}}}, "")
	pull(a, a.Watch(a.t.Context(), a.table, client.WatchOptions{}))()
	_, err := a.Txn(a.t.Context(), a.table, api.Txn{Else: []api.Operation{{Key: "k", Delete: true}}}, client.BatchOptions{})
	a.wantCode(err, api.CodeForbidden)
	_, err = a.Lock(a.t.Context(), a.table, "l", client.LockOptions{})
	a.wantCode(err, api.CodeForbidden)
}

func (a *application) droppedWatch() {
	var last error
	for _, last = range a.Watch(a.t.Context(), a.table, client.WatchOptions{}) {
		if last == nil {
			a.must(a.DropTable(a.t.Context(), a.table))
		}
	}
	a.wantCode(last, api.CodeTableNotFound)
}
