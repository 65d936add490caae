package node_test

import (
	"context"
	"encoding/json"
	"net"
	"net/http"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"tidal/node/api"
	"tidal/node/config"
	"tidal/pki"
)

// row writes a row on one node and reads it on another.
func (c *testCluster) row(on, from, key string) {
	c.t.Helper()
	if code, body, _ := c.do(http.MethodPut, on, "/v1/tables/t0/rows/"+key, []byte(key)); code/100 != 2 {
		c.t.Errorf("put %s on %s: %d %s", key, on, code, body)
	}
	if code, body, _ := c.do(http.MethodGet, from, "/v1/tables/t0/rows/"+key, nil); code != http.StatusOK || string(body) != key {
		c.t.Errorf("get %s on %s: %d %q", key, from, code, body)
	}
}

// rowAfterCrash writes and reads a row on a node while the table may be electing an owner. A request waits for that only
// for api.Patience, and on a busy machine an election can take longer. So it repeats a request that has run out of time, as
// a client would. Any other refusal fails the test.
func (c *testCluster) rowAfterCrash(on, key string) {
	c.t.Helper()
	ask := func(method string, value []byte) (code int, body []byte) {
		c.t.Helper()
		c.await(method+" "+key+" on "+on, func() (bool, string) {
			code, body, _ = c.do(method, on, "/v1/tables/t0/rows/"+key, value)
			var problem struct{ Code api.Code }
			_ = json.Unmarshal(body, &problem) // any other body leaves the code empty
			timeouts := []api.Code{api.CodeNoOwner, api.CodeStaleOwner, api.CodeOwnerUnreachable, api.CodeOutcomeUnknown}
			return !slices.Contains(timeouts, problem.Code), string(body)
		})
		return code, body
	}
	if code, body := ask(http.MethodPut, []byte(key)); code/100 != 2 {
		c.t.Errorf("put %s on %s: %d %s", key, on, code, body)
	}
	if code, body := ask(http.MethodGet, nil); code != http.StatusOK || string(body) != key {
		c.t.Errorf("get %s on %s: %d %q", key, on, code, body)
	}
}

// This test changes one node's port in its own configuration only, and then the ports of all nodes.
func TestClusterSurvivesPortChanges(t *testing.T) {
	t.Parallel()
	c := newTestCluster(t, "a", "b", "c")
	c.up()
	c.leave("a")
	c.port("a")
	c.start("a")
	c.ready("a")
	c.row("a", "b", "one")
	for _, id := range []string{"a", "b", "c"} {
		c.kill(id)
		c.port(id)
	}
	for _, id := range []string{"a", "b", "c"} {
		c.start(id)
	}
	for _, id := range []string{"a", "b", "c"} {
		c.ready(id)
	}
	c.row("b", "c", "all")
}

// names resolves NODE.test to this machine, unless its answer for the node is an old one.
type names struct {
	mu  sync.Mutex
	old map[string]bool
}

func (n *names) dial(*testCluster, string) func(context.Context, string, string) (net.Conn, error) {
	return func(ctx context.Context, network, address string) (net.Conn, error) {
		host, port, err := net.SplitHostPort(address)
		if err != nil {
			return nil, err
		}
		if id, named := strings.CutSuffix(host, ".test"); named {
			n.mu.Lock()
			old := n.old[id]
			n.mu.Unlock()
			if old {
				return nil, &net.OpError{Op: "dial", Net: network, Err: syscall.ECONNREFUSED}
			}
			address = net.JoinHostPort("127.0.0.1", port)
		}
		return (&net.Dialer{}).DialContext(ctx, network, address)
	}
}

func (n *names) age(ids ...string) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.old = map[string]bool{}
	for _, id := range ids {
		n.old[id] = true
	}
}

// DNS still returns a moved node's old address. Peers reach the node anyway,
// and it counts for quorums. It gets its lease and becomes ready once DNS is updated.
func TestMovedNodeIsReachedDespiteStaleDNS(t *testing.T) {
	t.Parallel()
	c := newTestCluster(t, "a", "b", "c")
	dns := &names{}
	c.dial = dns.dial
	p := pki.Plan{Cluster: "test"}
	for id := range c.ports {
		p.Nodes = append(p.Nodes, pki.Node{ID: id, Names: []string{id + ".test"}})
	}
	if _, err := pki.Gen(t.Context(), filepath.Join(c.dir, "certs"), p, time.Now()); err != nil {
		t.Fatal(err)
	}
	c.secure() // which leaves them as they are
	named := func(cfg *config.Config) {
		for id := range c.ports {
			_, port, _ := net.SplitHostPort(c.ports[id])
			cfg.Cluster.Members[id] = "https://" + id + ".test:" + port
		}
		cfg.Node.Advertise = cfg.Cluster.Members[cfg.Node.ID]
	}
	for _, id := range []string{"a", "b", "c"} {
		c.startWith(id, named)
	}
	for _, id := range []string{"a", "b", "c"} {
		c.ready(id)
	}
	if code, body, _ := c.do(http.MethodPut, "a", "/v1/tables/t0", nil); code/100 != 2 {
		t.Fatalf("create table t0: %d %s", code, body)
	}
	c.leave("a")
	dns.age("a")
	c.startWith("a", named)
	c.await("a says what it waits for", func() (bool, string) {
		_, body, _ := c.do(http.MethodGet, "a", "/health", nil)
		return strings.Contains(string(body), ".test:") && strings.Contains(string(body), "does not answer"), string(body)
	})
	c.kill("c")
	c.rowAfterCrash("b", "of two")
	dns.age()
	c.ready("a")
	c.row("a", "b", "after")
}
