package etcd_test

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/google/go-cmp/cmp"
	"github.com/urfave/cli/v2"
	"go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"

	"tidal/cmd/tidal/internal/commands/etcd"
	"tidal/cmd/tidal/internal/console"
	"tidal/node"
	"tidal/node/api"
	"tidal/node/client"
	"tidal/node/config"
	"tidal/node/kit/fault"
)

// site is a node. Its table etcd, behind its etcd API, plays etcd; `make verify PART=etcd` runs the real one.
type site struct {
	t      *testing.T
	url    string
	client *client.Client
	kv     etcdserverpb.KVClient
	leases etcdserverpb.LeaseClient
}

func must[T any](v T, err error) T {
	if err != nil {
		panic(err)
	}
	return v
}

func newSite(t *testing.T) *site {
	t.Helper()
	port := must(net.Listen("tcp", "127.0.0.1:0"))
	s := &site{t: t, url: "http://" + port.Addr().String()}
	cfg := config.Default()
	cfg.Node.ID, cfg.Node.Data, cfg.Node.Listen, cfg.Node.Advertise = "a", t.TempDir(), port.Addr().String(), s.url
	cfg.Cluster.Name, cfg.Cluster.Members = "test", map[string]string{"a": s.url}
	cfg.Disk = config.Disk{Ballast: "1MiB", Reserve: "16MiB"}
	kill, ended := make(chan struct{}), make(chan error)
	go func() {
		ended <- node.Run(context.WithoutCancel(t.Context()), kill, node.Options{
			Config: cfg, Version: "test", Log: slog.New(slog.DiscardHandler), Dial: (&net.Dialer{}).DialContext,
			Listen: func(context.Context, string, string) (net.Listener, error) { return port, nil },
		})
	}()
	conn := must(grpc.NewClient(port.Addr().String(), grpc.WithTransportCredentials(insecure.NewCredentials())))
	s.client, s.kv, s.leases = must(client.New(client.Options{Endpoints: []string{s.url}})), etcdserverpb.NewKVClient(conn), etcdserverpb.NewLeaseClient(conn)
	t.Cleanup(func() {
		conn.Close()
		s.client.Close()
		close(kill)
		<-ended
	})
	if _, _, err := s.client.PutTable(t.Context(), "etcd", api.TableSettings{History: "1h"}); err != nil {
		t.Fatal(err)
	}
	return s
}

func (s *site) put(key, value string, lease int64) int64 {
	return must(s.kv.Put(s.t.Context(), &etcdserverpb.PutRequest{Key: []byte(key), Value: []byte(value), Lease: lease})).GetHeader().GetRevision()
}

func (s *site) remove(key string) {
	must(s.kv.DeleteRange(s.t.Context(), &etcdserverpb.DeleteRangeRequest{Key: []byte(key)}))
}

func (s *site) grant(id int64) {
	must(s.leases.LeaseGrant(s.t.Context(), &etcdserverpb.LeaseGrantRequest{ID: id, TTL: 600 + id}))
}

// fill writes more keys than a first page has, and the contenders of a lock against the order of their keys.
func (s *site) fill() {
	for i := range 20 {
		s.put(fmt.Sprint("k", i%18), fmt.Sprint(i), 0)
	}
	s.put("\xff\x00binary", "\xfe", 0)
	for id := int64(3); id > 0; id-- {
		s.grant(id)
		s.put(fmt.Sprint("lock/", id), "", id)
	}
	s.grant(4)
}

// contents is a table as its export shows it.
type contents struct {
	Revision int64
	Closed   bool
	Leases   []api.LeaseTerm
	Rows     []api.Change
}

func (s *site) read(table string) contents {
	e := must(s.client.ExportWith(s.t.Context(), s.url, table, client.ExportOptions{Revisions: true}))
	defer e.Close()
	c := contents{Revision: e.Revision, Closed: e.Closed, Leases: e.Terms}
	for row, err := range e.Rows {
		row.Value = bytes.Clone(must(row, err).Value)
		c.Rows = append(c.Rows, row)
	}
	return c
}

// cues are actions by a text of the command's messages. The command waits for each.
type cues map[string]func()

// operator reads the messages of a command.
type operator struct {
	mu   sync.Mutex
	said strings.Builder
	cues cues
}

func (o *operator) Write(b []byte) (int, error) {
	o.mu.Lock()
	defer o.mu.Unlock()
	for text, act := range o.cues {
		if bytes.Contains(b, []byte(text)) {
			act()
		}
	}
	return o.said.Write(b)
}

// run runs tidal etcd against the site, and checks its exit code and a text of its messages.
func (s *site) run(line, stdin string, on cues, code fault.Code, says string) {
	s.t.Helper()
	o := &operator{cues: on}
	sh := console.App{Stdin: strings.NewReader(stdin), Stdout: io.Discard, Stderr: o, Env: func(string) (string, bool) { return "", false }}
	group := etcd.Command(sh)
	for _, c := range append([]*cli.Command{group}, group.Subcommands...) {
		c.HideHelp = true // parallel tests would share the library's flag for help
	}
	app := &cli.App{Commands: []*cli.Command{group}, HideHelp: true, ExitErrHandler: func(*cli.Context, error) {}}
	err := app.RunContext(s.t.Context(), strings.Fields("tidal etcd "+line+" --endpoint "+s.url))
	if said := fmt.Sprint(o.said.String(), err); fault.CodeOf(err) != code || !strings.Contains(said, says) {
		s.t.Fatalf("%s: exit code %d, want %d and %q:\n%s", line, fault.CodeOf(err), code, says, said)
	}
}

func (s *site) expectCopy() {
	s.t.Helper()
	want := s.read("etcd")
	want.Revision++
	if diff := cmp.Diff(want, s.read("copy")); diff != "" {
		s.t.Fatalf("-etcd +copy:\n%s", diff)
	}
}

func TestImportFollowsEtcdUntilTheSwitch(t *testing.T) {
	t.Parallel()
	s := newSite(t)
	s.fill()
	line := "import --table copy --from " + s.url
	s.run(line, "switch\n", cues{"follows etcd": func() {
		s.remove("k1")
		s.put("k1", "again", 0)
		s.put("k2", "last", 0)
		s.remove("k2")
		s.grant(5)
		s.put("k3", "leased", 5)
	}}, fault.OK, "is open to clients")
	s.expectCopy()
	s.run(line, "", nil, fault.OK, "has these keys already")
	s.put("later", "", 0)
	s.run(line, "", nil, fault.Refused, "other rows or leases")
}

func TestUnfinishedImportStaysClosedAndContinues(t *testing.T) {
	t.Parallel()
	s := newSite(t)
	s.fill()
	line := "import --table copy --from " + s.url
	s.run(line, "", nil, fault.Refused, "not confirmed")
	s.run(line+" --stop-writers false", "", nil, fault.Failed, "--stop-writers")
	s.run(line+" --yes", "", cues{"comparing": func() { s.put("k4", "late", 0) }}, fault.Refused, `wrote "k4" after the switch`)
	s.run(line+" --yes", "", cues{"comparing": func() { s.remove("lock/1") }}, fault.Refused, `wrote "lock/1" after the switch`)
	s.run(line+" --yes", "", cues{"comparing": func() {
		must(0, s.client.Load(t.Context(), "copy", []byte(`{"key":"k5","delete":true}`)))
	}}, fault.Failed, `differs from etcd in 1 row: "k5"`)
	if !s.read("copy").Closed {
		t.Fatal("the table is open")
	}
	s.remove("k6")
	s.run(line+" --stop-writers true", "", cues{"follows etcd": func() {
		s.remove("k7")
		s.put("k8", "new", 0)
		must(s.kv.Compact(t.Context(), &etcdserverpb.CompactionRequest{Revision: s.put("k9", "new", 0)}))
	}}, fault.OK, "etcd has compacted")
	s.expectCopy()
}

func TestImportTakesTheEndOfALeaseAfterTheSwitch(t *testing.T) {
	t.Parallel()
	s := newSite(t)
	s.fill()
	s.run("import --table copy --yes --from "+s.url, "", cues{"comparing": func() {
		must(s.leases.LeaseRevoke(t.Context(), &etcdserverpb.LeaseRevokeRequest{ID: 2}))
	}}, fault.OK, "is open to clients")
	want, got := s.read("etcd"), s.read("copy")
	want.Revision++
	got.Leases = slices.DeleteFunc(got.Leases, func(l api.LeaseTerm) bool { return l == api.LeaseTerm{ID: 2, TTL: 2} })
	if diff := cmp.Diff(want, got); diff != "" {
		t.Errorf("-etcd +copy:\n%s", diff)
	}
}

func TestExportKeepsValuesLeasesAndTheOrderOfLocks(t *testing.T) {
	t.Parallel()
	s, target := newSite(t), newSite(t)
	s.fill()
	line := "export --table etcd --to " + target.url
	s.run(line+" --stop-writers false", "", nil, fault.Refused, "would see revisions go back")
	line += " --allow-lower-revision"
	target.put("k0", "theirs", 0)
	s.run(line, "switch\n", nil, fault.Refused, `another value: "k0"`)
	target.put("k0", "18", 0) // as an interrupted export leaves it
	s.run(line, "switch\n", cues{"; writing": func() {
		must(s.client.SetReadOnly(t.Context(), "etcd", false))
		s.put("late", "", 0)
	}}, fault.Refused, `wrote "late" after the switch`)
	s.run(line+" --yes", "", nil, fault.OK, "writing 1\n")
	if _, err := s.client.Put(t.Context(), "etcd", "later", nil, client.WriteOptions{}); api.CodeOf(err) != api.CodeConflict {
		t.Errorf("a write after the export: %v", err)
	}
	want, got := s.read("etcd"), target.read("etcd")
	created := map[string]int64{}
	for _, row := range got.Rows {
		created[row.Key] = row.Head.Created
	}
	if created["lock/3"] >= created["lock/2"] || created["lock/2"] >= created["lock/1"] {
		t.Errorf("the contenders were created at %v", created)
	}
	want.Revision = got.Revision
	if diff := cmp.Diff(want, got, cmp.Comparer(func(a, b api.RowHead) bool { return a.Lease == b.Lease })); diff != "" {
		t.Errorf("-table +etcd:\n%s", diff)
	}
}

func TestExportThatCannotMakeItsTableReadOnlyIsRefused(t *testing.T) {
	t.Parallel()
	s, target := newSite(t), newSite(t)
	s.fill()

	// A plaintext node takes every client for an admin, so a proxy plays the refusal of another role.
	toNode := httputil.NewSingleHostReverseProxy(must(url.Parse(s.url)))
	withoutAdmin := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if !strings.HasSuffix(r.URL.Path, "/read-only") {
			toNode.ServeHTTP(w, r)
			return
		}
		w.Header().Set("Content-Type", "application/json")
		w.WriteHeader(http.StatusForbidden)
		_ = json.NewEncoder(w).Encode(api.Error{Code: api.CodeForbidden, Message: "it needs the role admin"}) // The client notices a failure.
	}))
	defer withoutAdmin.Close()
	s.url = withoutAdmin.URL

	line := "export --table etcd --allow-lower-revision --to " + target.url
	s.run(line+" --stop-writers false", "", nil, fault.Refused, "would go on taking writes")
	s.run(line+" --yes --leave-writable", "", nil, fault.OK, "goes on taking writes")
}
