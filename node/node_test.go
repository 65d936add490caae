package node_test

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"log/slog"
	"math/rand/v2"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"strconv"
	"sync"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"tidal/node"
	"tidal/node/api"
	"tidal/node/config"
	"tidal/pki"
)

// testCluster is a cluster of whole nodes in this process, on loopback: a plaintext one
// unless secure is called.
type testCluster struct {
	t     *testing.T
	ports map[string]string // node to HOST:PORT
	ctl   map[string]*running
	dir   string
	log   *slog.Logger

	limits  node.Limits
	faults  map[string]node.Faults // of each node
	disk    vfs.FS                 // of every node; nil: the real one
	options func(*node.Options)    // adjusts a node's options; may be nil
	runs    node.Program           // after a restart of any; nil: none can be restarted
	listen  func(ctx context.Context, network, address string) (net.Listener, error)
	dial    func(c *testCluster, from string) func(ctx context.Context, network, address string) (net.Conn, error)
	certs   string // directory of certificates; "": plaintext
	web     *http.Client
	reload  map[string]chan os.Signal
}

type running struct {
	stop context.CancelFunc
	kill chan struct{}
	done chan error
}

func newTestCluster(t *testing.T, ids ...string) *testCluster {
	t.Helper()
	c := &testCluster{t: t, ports: map[string]string{}, ctl: map[string]*running{}, dir: t.TempDir(), web: http.DefaultClient, reload: map[string]chan os.Signal{}}
	t.Cleanup(func() { c.clear() })
	log := &testLogWriter{to: t.Output()}
	t.Cleanup(log.end)
	c.log = slog.New(slog.NewTextHandler(log, nil))
	for _, id := range ids {
		c.port(id)
	}
	t.Cleanup(func() {
		for id := range c.ctl {
			c.kill(id)
		}
	})
	return c
}

// testLogWriter is a log writer that drops output after the test has ended: see clear.
type testLogWriter struct {
	mu sync.Mutex
	to io.Writer // nil: the test is over
}

// Write implements io.Writer.
func (u *testLogWriter) Write(p []byte) (int, error) {
	u.mu.Lock()
	defer u.mu.Unlock()
	if u.to == nil {
		return len(p), nil
	}
	return u.to.Write(p)
}

func (u *testLogWriter) end() {
	u.mu.Lock()
	defer u.mu.Unlock()
	u.to = nil
}

// clear removes the directory. A node with a blocked loop outlives Run in this process and may still
// write to it.
func (c *testCluster) clear() {
	tick := time.NewTicker(20 * time.Millisecond)
	defer tick.Stop()
	deadline := time.After(10 * time.Second)
	for {
		err := os.RemoveAll(c.dir)
		if err == nil {
			return
		}
		select {
		case <-tick.C:
		case <-deadline:
			c.t.Errorf("the directory stays: %v", err)
			return
		}
	}
}

// port reserves a port for a node until the test ends. It lies below the ranges of e2e/harness, tidal dev and outgoing
// connections. The reservation is the UDP port of the same number: without it, another test could take the port of a
// stopped node, and answer this test's clients.
func (c *testCluster) port(id string) {
	c.t.Helper()
	for range 1000 {
		address := fmt.Sprintf("127.0.0.1:%d", 10_000+rand.IntN(5_000))
		reservation, err := net.ListenPacket("udp", address)
		if err != nil {
			continue
		}
		c.t.Cleanup(func() { _ = reservation.Close() })
		if l, err := net.Listen("tcp", address); err == nil && l.Close() == nil {
			c.ports[id] = address
			return
		}
	}
	c.t.Fatal("no free port on 127.0.0.1")
}

// This test gives ports to the nodes of two clusters, none of which listens.
func TestHarnessGivesEachNodeItsOwnPort(t *testing.T) {
	t.Parallel()
	taken := map[string]bool{}
	for _, c := range []*testCluster{newTestCluster(t), newTestCluster(t)} {
		for i := range 250 {
			id := strconv.Itoa(i)
			c.port(id)
			if taken[c.ports[id]] {
				t.Fatalf("two nodes got %s", c.ports[id])
			}
			taken[c.ports[id]] = true
		}
	}
}

func (c *testCluster) start(id string) { c.startWith(id, func(*config.Config) {}) }

func (c *testCluster) startWith(id string, change func(*config.Config)) {
	cfg := config.Default()
	cfg.Node.ID, cfg.Node.Data = id, filepath.Join(c.dir, id)
	cfg.Node.Listen, cfg.Node.Advertise = c.ports[id], c.url(id)
	cfg.Node.DrainDelay = "0s" // no load balancer is here
	cfg.Disk = config.Disk{Ballast: "16MiB", Reserve: "64MiB"}
	cfg.Cluster.Name, cfg.Cluster.Members = "test", map[string]string{}
	for id := range c.ports {
		cfg.Cluster.Members[id] = c.url(id)
	}
	if c.certs != "" {
		f := pki.NodeFiles(c.certs, id)
		cfg.TLS.CA, cfg.TLS.Cert, cfg.TLS.Key = f.CA, f.Cert, f.Key
	}
	c.reload[id] = make(chan os.Signal, 1)
	change(&cfg)
	ctx, cancel := context.WithCancel(context.Background())
	r := &running{stop: cancel, kill: make(chan struct{}), done: make(chan error, 1)}
	c.ctl[id] = r
	reload := c.reload[id]
	dial, listen := (&net.Dialer{}).DialContext, (&net.ListenConfig{}).Listen
	if c.listen != nil {
		listen = c.listen
	}
	if c.dial != nil {
		dial = c.dial(c, id)
	}
	o := node.Options{
		Config: cfg, Version: "test", Log: c.log, Limits: c.limits, Faults: c.faults[id], Disk: c.disk,
		Listen: listen, Dial: dial, Reload: reload, Program: c.runs,
	}
	if c.options != nil {
		c.options(&o)
	}
	go func() { r.done <- node.Run(ctx, r.kill, o) }()
}

func (c *testCluster) kill(id string) {
	if r := c.ctl[id]; r != nil {
		close(r.kill)
		<-r.done
		r.stop()
		delete(c.ctl, id)
	}
}

func (c *testCluster) leave(id string) {
	c.t.Helper()
	r := c.ctl[id]
	r.stop()
	if err := <-r.done; err != nil {
		c.t.Fatalf("node %s: graceful stop: %v", id, err)
	}
	delete(c.ctl, id)
}

func (c *testCluster) url(id string) string {
	if c.certs == "" {
		return "http://" + c.ports[id]
	}
	return "https://" + c.ports[id]
}

func (c *testCluster) do(method, id, path string, body []byte) (int, []byte, http.Header) {
	c.t.Helper()
	req, err := http.NewRequestWithContext(c.t.Context(), method, c.url(id)+path, bytes.NewReader(body))
	if err != nil {
		c.t.Fatal(err)
	}
	res, err := c.web.Do(req)
	if err != nil {
		return 0, []byte(err.Error()), nil
	}
	defer res.Body.Close()
	b, err := io.ReadAll(res.Body)
	if err != nil {
		return 0, []byte(err.Error()), nil
	}
	return res.StatusCode, b, res.Header
}

// await polls until f returns true.
func (c *testCluster) await(what string, f func() (bool, string)) {
	c.t.Helper()
	tick := time.NewTicker(20 * time.Millisecond)
	defer tick.Stop()
	deadline := time.After(30 * time.Second)
	for {
		ok, now := f()
		if ok {
			return
		}
		select {
		case <-tick.C:
		case <-deadline:
			c.t.Fatalf("%s: not within 30 s: %s", what, now)
		}
	}
}

func (c *testCluster) ready(id string) {
	c.t.Helper()
	c.await("node "+id+" ready", func() (bool, string) {
		code, body, _ := c.do(http.MethodGet, id, "/health", nil)
		return code == http.StatusOK, string(body)
	})
}

func TestThreeNodesShareTablesAndServeAllRows(t *testing.T) {
	t.Parallel()
	c := newTestCluster(t, "a", "b", "c")
	for id := range c.ports {
		c.start(id)
	}
	for id := range c.ports {
		c.ready(id)
	}
	for i := range 6 {
		code, body, _ := c.do(http.MethodPut, "a", fmt.Sprintf("/v1/tables/t%d", i), []byte(`{"replicas":3,"no_history":true}`))
		if code/100 != 2 {
			t.Fatalf("create table t%d: %d %s", i, code, body)
		}
	}
	for i := range 60 {
		for id := range c.ports {
			key := fmt.Sprintf("/v1/tables/t%d/rows/k%d-%s", i%6, i, id)
			if code, body, _ := c.do(http.MethodPut, id, key, []byte(key)); code/100 != 2 {
				t.Fatalf("put %s on %s: %d %s", key, id, code, body)
			}
		}
	}
	owners := map[string]int{}
	for i := range 6 {
		var table api.Table
		_, body, _ := c.do(http.MethodGet, "b", fmt.Sprintf("/v1/tables/t%d", i), nil)
		if err := json.Unmarshal(body, &table); err != nil {
			t.Fatalf("%v: %s", err, body)
		}
		owners[table.Owner]++
	}
	if len(owners) != 3 {
		t.Errorf("six tables are owned by %v: want two each", owners)
	}
	c.leave("a")
	check := func(id string) {
		t.Helper()
		for i := range 60 {
			for from := range c.ports {
				key := fmt.Sprintf("/v1/tables/t%d/rows/k%d-%s", i%6, i, from)
				if code, body, _ := c.do(http.MethodGet, id, key, nil); code != http.StatusOK || string(body) != key {
					t.Fatalf("get %s on %s: %d %q", key, id, code, body)
				}
			}
		}
	}
	check("b")
	c.start("a")
	c.ready("a")
	check("a")
}
