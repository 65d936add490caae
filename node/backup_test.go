package node_test

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"net"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/cockroachdb/pebble/v2/vfs/errorfs"

	"tidal/cmd/tidal/e2e/tier"
	"tidal/node"
	"tidal/node/api"
	"tidal/node/backup"
	"tidal/node/client"
)

// dataset reads and writes the tables of a testCluster.
type dataset struct {
	*testCluster

	cl   *client.Client
	slow *atomic.Value // id of the node whose disk is slow
}

func newDataset(t *testing.T, ids ...string) dataset {
	t.Helper()
	d := dataset{testCluster: newTestCluster(t, ids...), slow: new(atomic.Value)}
	d.options = func(o *node.Options) {
		id := o.Config.Node.ID
		o.Disk = errorfs.Wrap(vfs.Default, errorfs.InjectorFunc(func(op errorfs.Op) error {
			if op.Kind == errorfs.OpFileWrite && d.slow.Load() == id {
				<-time.After(30 * time.Millisecond)
			}
			return nil
		}))
	}
	var o client.Options
	for _, id := range ids {
		d.start(id)
		o.Endpoints = append(o.Endpoints, d.url(id))
	}
	for _, id := range ids {
		d.ready(id)
	}
	var err error
	d.cl, err = client.New(o)
	d.check(err)
	t.Cleanup(d.cl.Close)
	return d
}

func (d dataset) check(err error) {
	d.t.Helper()
	if err != nil {
		d.t.Fatal(err)
	}
}

func (d dataset) create(table string, replicas int) api.Table {
	d.t.Helper()
	info, _, err := d.cl.PutTable(d.t.Context(), table, api.TableSettings{Replicas: replicas, NoHistory: true})
	d.check(err)
	return info
}

func (d dataset) put(table, key, value string) api.Version {
	d.t.Helper()
	version, err := d.cl.Put(d.t.Context(), table, key, []byte(value), client.WriteOptions{})
	d.check(err)
	return version
}

func (d dataset) expect(table string, want map[string]string) {
	d.t.Helper()
	got := map[string]string{}
	for row, err := range d.cl.Rows(d.t.Context(), table, client.ScanOptions{}) {
		d.check(err)
		got[row.Key] = string(row.Value)
	}
	if !maps.Equal(got, want) {
		d.t.Fatalf("table %s: got %.20q, want %.20q", table, got, want)
	}
}

// backUp returns the only table of a new backup.
func (d dataset) backUp(o backup.CreateOptions) (backup.Table, backup.Source) {
	d.t.Helper()
	var out bytes.Buffer
	_, err := backup.Create(d.t.Context(), d.cl, &out, o)
	d.check(err)
	f, err := backup.OpenStream(d.t.Context(), "backup", &out)
	d.check(err)
	d.t.Cleanup(f.Close)
	sources, err := backup.Chain{f}.Sources(nil)
	d.check(err)
	return f.Tables[0], sources[0]
}

// This test restores files of the first format. They must never be rewritten.
func TestBackupFormat1StillRestores(t *testing.T) {
	t.Parallel()
	d := newDataset(t, "a")
	var chain backup.Chain
	for _, name := range []string{"full", "incremental"} {
		f, err := backup.Open(t.Context(), "backup/testdata/format1/"+name+".gz")
		d.check(err)
		t.Cleanup(f.Close)
		chain = append(chain, f)
		sources, err := chain.Sources(nil)
		d.check(err)
		if last := sources[len(sources)-1]; last.Replicas != 1 {
			t.Errorf("table %s has %d replicas, want 1", last.Name, last.Replicas)
		}
		for i := range sources {
			sources[i].Name = name + "-" + sources[i].Name
		}
		_, err = restoreSources(t.Context(), d.cl, sources, nil)
		d.check(err)
	}
	d.expect("full-empty", nil)
	d.expect("full-orders", map[string]string{"a": "text", `b/ü "q"`: "line\nbreak", "binary": "\x00\xff\n", "nothing": ""})
	d.expect("incremental-orders", map[string]string{`b/ü "q"`: "line\nbreak", "binary": "\x00\xff\n", "nothing": "something", "z": "new"})
	d.expect("incremental-single", map[string]string{"k": "v"})
}

func TestBackupReadsCurrentFollower(t *testing.T) {
	t.Parallel()
	d := newDataset(t, "a", "b", "c")
	d.create("t", 0)
	var follower string
	d.await("a backup from a follower", func() (bool, string) { // the owner may change meanwhile
		got, _ := d.backUp(backup.CreateOptions{})
		follower = got.Node
		return follower != d.create("t", 0).Owner, "it read the owner"
	})
	d.slow.Store(follower)
	for i := range 5 {
		d.await("an export of the lagging follower", func() (bool, string) {
			version := d.put("t", fmt.Sprint(i), "")
			export, err := d.cl.ExportWith(t.Context(), d.url(follower), "t", client.ExportOptions{})
			if err != nil {
				return false, err.Error()
			}
			defer export.Close()
			if export.Position.Index < version.Index {
				t.Errorf("the export at %s lacks write %s", export.Position, version)
			}
			return true, ""
		})
	}
	d.kill("b")
	d.kill("c")
	if export, err := d.cl.ExportWith(t.Context(), d.url("a"), "t", client.ExportOptions{}); err == nil {
		export.Close()
		t.Error("a replica without a quorum exports rows that may be stale")
	}
}

func TestBackupSurvivesLossOfItsNode(t *testing.T) {
	t.Parallel()
	d := newDataset(t, "a", "b", "c")
	d.create("t", 0)
	want := map[string]string{}
	for _, key := range []string{"1", "2", "3", "4"} {
		want[key] = strings.Repeat(key, api.MinExportRate/2)
		d.put("t", key, want[key])
	}
	first, _ := d.backUp(backup.CreateOptions{})
	_, source := d.backUp(backup.CreateOptions{Rate: api.MinExportRate, Progress: func(string, int64) { d.kill(first.Node) }})
	source.Name = "copy"
	_, err := restoreSources(t.Context(), d.cl, []backup.Source{source}, nil)
	d.check(err)
	d.expect("copy", want)
}

func TestStopEndsUnreadExport(t *testing.T) {
	t.Parallel()
	d := newDataset(t, "a")
	d.create("t", 0)
	for i := range 3 { // more than the sockets buffer
		d.put("t", fmt.Sprint(i), strings.Repeat("\x00", api.MaxValue))
	}
	export, err := d.cl.ExportWith(t.Context(), d.url("a"), "t", client.ExportOptions{Rate: 1 << 30})
	d.check(err)
	defer export.Close()
	d.leave("a") // fails if the snapshot outlives the database
	for _, err := range export.Rows {
		if err != nil {
			return
		}
	}
	t.Error("the export that was cut off counts as complete")
}

func TestRestoreResumesAndOverwritesNothing(t *testing.T) {
	t.Parallel()
	d := newDataset(t, "a")
	d.create("t", 0)
	const first = "a" // It fills a batch, because JSON takes six bytes for each of its bytes.
	want := map[string]string{first: strings.Repeat("\x00", 400<<10), "b": "2", "c": "3"}
	for key, value := range want {
		d.put("t", key, value)
	}
	_, source := d.backUp(backup.CreateOptions{Rate: 1 << 30})
	restore := func(ctx context.Context, progress backup.Progress, names ...string) ([]backup.Restored, error) {
		var sources []backup.Source
		for _, name := range names {
			sources = append(sources, backup.Source{Name: name, Rows: source.Rows})
		}
		return restoreSources(ctx, d.cl, sources, progress)
	}
	ctx, interrupt := context.WithCancel(t.Context())
	defer interrupt()
	if _, err := restore(ctx, func(string, int64) { interrupt() }, "copy"); !errors.Is(err, context.Canceled) {
		t.Fatalf("the interrupted restore: %v", err)
	}
	if got, err := restore(t.Context(), nil, "copy"); !slices.Equal(got, []backup.Restored{{Table: "copy", Written: 2, Present: 1}}) {
		t.Fatalf("the second run: %+v, %v", got, err)
	}
	d.expect("copy", want)

	d.put("copy", "c", "changed")
	d.put("t", "d", "added")
	for _, occupied := range []string{"copy", "t"} {
		if _, err := restore(t.Context(), nil, "new", occupied); !errors.Is(err, backup.ErrOccupied) {
			t.Errorf("a restore into table %s: %v", occupied, err)
		}
	}
	if _, err := d.cl.Table(t.Context(), "new"); api.CodeOf(err) != api.CodeTableNotFound {
		t.Errorf("a refused restore created a table: %v", err)
	}
}

// through returns a client that can reach only one URL.
func (d dataset) through(endpoint string) *client.Client {
	d.t.Helper()
	cl, err := client.New(client.Options{Endpoints: []string{endpoint}, Dial: func(ctx context.Context, network, address string) (net.Conn, error) {
		if "http://"+address != endpoint {
			<-ctx.Done()
			return nil, ctx.Err()
		}
		return new(net.Dialer).DialContext(ctx, network, address)
	}})
	d.check(err)
	d.t.Cleanup(cl.Close)
	return cl
}

// nodeOtherThan returns a node of a, b and c that is not the given one.
func nodeOtherThan(id string) string {
	if id == "a" {
		return "b"
	}
	return "a"
}

func TestBackupWorksThroughNodeWithoutReplica(t *testing.T) {
	t.Parallel()
	d := newDataset(t, "a", "b", "c")
	holder := d.create("t", 1).Owner
	want := map[string]string{}
	for _, key := range []string{"1", "2", "3", "4", "5"} { // several parts
		want[key] = strings.Repeat(key, 200<<10)
		d.put("t", key, want[key])
	}
	d.cl = d.through(d.url(nodeOtherThan(holder)))
	table, source := d.backUp(backup.CreateOptions{Rate: 1 << 30})
	if table.Node != holder || table.Scanned {
		t.Errorf("the table was not exported by node %s: %+v", holder, table)
	}
	source.Name = "copy"
	_, err := restoreSources(t.Context(), d.cl, []backup.Source{source}, nil)
	d.check(err)
	d.expect("copy", want)
}

func TestStaleBackupNeedsNoQuorum(t *testing.T) {
	tier.SkipBelow(t, tier.Smoke)
	t.Parallel()
	d := newDataset(t, "a", "b", "c")
	survivor := d.create("t", 0).Owner
	d.put("t", "k", "v")
	d.await("the survivor has the row", func() (bool, string) {
		code, body, _ := d.do(http.MethodGet, survivor, "/v1/tables/t/rows/k?consistency=local", nil)
		return code == http.StatusOK, string(body)
	})
	for _, id := range []string{"a", "b", "c"} {
		if id != survivor {
			d.kill(id)
		}
	}
	got, err := backup.Create(t.Context(), d.cl, io.Discard, backup.CreateOptions{AllowStale: true})
	if err != nil || got.Tables[0].Rows != 1 || len(got.Stale) != 2 || got.Stale[0].Table != "t" || got.Stale[1].Table != backup.TableList {
		t.Errorf("the backup is %+v: %v", got, err)
	}
}

// TestRestoreKeepsRowWrittenAtTheLastMoment writes a row between the restore's check and its write.
func TestRestoreKeepsRowWrittenAtTheLastMoment(t *testing.T) {
	t.Parallel()
	const table = "about-to-be-closed"
	d := newDataset(t, "a", "b", "c")
	rows := func(yield func(api.Change, error) bool) {
		_ = yield(api.Change{Key: "j", Value: []byte("backup")}, nil) && yield(api.Change{Key: "k", Value: []byte("backup")}, nil)
	}
	entry, err := url.Parse(d.url(nodeOtherThan(d.create(table, 0).Owner)))
	d.check(err)
	var intrude sync.Once
	proxy := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.Method != http.MethodGet {
			intrude.Do(func() { _, _ = d.cl.Put(r.Context(), table, "k", []byte("mine"), client.WriteOptions{}) })
		}
		httputil.NewSingleHostReverseProxy(entry).ServeHTTP(w, r)
	}))
	defer proxy.Close()
	cl := d.through(proxy.URL)
	_, err = restoreSources(t.Context(), cl, []backup.Source{{Name: table, Rows: rows}}, nil)
	if row, failed := d.cl.Get(t.Context(), table, "k", client.ReadOptions{}); !errors.Is(err, backup.ErrOccupied) || string(row.Value) != "mine" {
		t.Errorf("table %s: the restore ended with %v, and the row is %q, %v", table, err, row.Value, failed)
	}
	_, err = restoreSources(t.Context(), cl, []backup.Source{{Name: table + "-alone", Rows: rows}}, nil)
	d.check(err)
	d.expect(table+"-alone", map[string]string{"j": "backup", "k": "backup"})
}

// restoreSources restores tables without grants or certificates.
func restoreSources(ctx context.Context, cl *client.Client, sources []backup.Source, progress backup.Progress) ([]backup.Restored, error) {
	tables, _, err := backup.Restore(ctx, cl, backup.Restoration{Sources: sources}, progress, noFirstStep)
	return tables, err
}

func noFirstStep(context.Context) error { return nil }
