package process_test

import (
	"encoding/json"
	"fmt"
	"net/http"
	"os"
	"strings"
	"syscall"
	"testing"
	"time"

	"tidal/node/api"
)

func TestCheckReportsReadOnlyDataDirectory(t *testing.T) {
	t.Parallel()
	c := newCluster(t, clusterOptions{nodes: 1, plain: true})
	if err := syscall.Mount("", c.onTmpfs(t, c.nodes[0], 1<<20), "", syscall.MS_REMOUNT|syscall.MS_RDONLY, ""); err != nil {
		t.Fatal(err)
	}
	if code, out := c.tidal(t, "serve", "--check", "--config", c.nodes[0].config); code != 3 || !strings.Contains(out, "read-only file system") {
		t.Errorf("exit %d: %s", code, out)
	}
}

// A founder alone is not ready, and the cluster is healthy once it has formed and
// once a refused node is let in.
func TestClusterIsHealthyOnceRefusedNodeIsAdmitted(t *testing.T) {
	t.Parallel()
	c := newCluster(t, clusterOptions{direct: true})
	prints := func(want int, text string, args ...string) {
		t.Helper()
		eventually(t, time.Minute, func() error {
			if code, out := c.tidal(t, c.asAdmin(args...)...); code != want || !strings.Contains(out, text) {
				return fmt.Errorf("tidal %v: exit %d, want %d and %q: %s", args, code, want, text, out)
			}
			return nil
		})
	}
	n := c.nodes[2]
	n.start(t, "")
	prints(6, "is in no cluster yet", "wait", "ready", "--timeout", "1s")
	c.nodes[1].start(t, "")
	c.nodes[0].start(t, "")
	prints(0, "3 of 3", "status")
	n.kill()
	if err := os.RemoveAll(c.data(n.id)); err != nil {
		t.Fatal(err)
	}
	n.start(t, "")
	prints(10, "node n3 is refused by", "status")
	prints(0, "", "node", "replace", n.id, "--yes")
	prints(0, "3 of 3", "status")
}

// This test checks the parts of answers that caches, scrapers and tidal top read.
func TestResponsesCarryWhatCachesAndScrapersRead(t *testing.T) {
	t.Parallel()
	c := newCluster(t, clusterOptions{nodes: 1})
	c.startAll(t)
	c.createTables(t, 1)
	c.must(t, 0, http.MethodPut, "/v1/tables/t0/rows/there", "value", nil)
	has := func(path, name, want string) {
		t.Helper()
		a := c.must(t, 0, http.MethodGet, path, "", map[string]string{"Accept": "application/openmetrics-text, */*;q=0.1"})
		if got := a.header.Get(name); !strings.Contains(got, want) {
			t.Errorf("%s: %s is %q, want %q", path, name, got, want)
		}
	}
	has("/v1/tables/t0/rows/there", "Cache-Control", "no-cache")
	has("/v1/tables/t0/rows/missing", "Cache-Control", "no-store")
	has("/metrics", "Content-Type", "text/plain")
	var local api.LocalStatus
	a := c.must(t, 0, http.MethodGet, "/cluster/status/local", "", nil)
	err := json.Unmarshal(a.body, &local)
	if p := local.Process; err != nil || p == nil || p.CPUSeconds <= 0 || p.MemoryBytes < 1<<20 || p.Connections == 0 {
		t.Errorf("the usage of the process: %s, %v", a, err)
	}
	eventually(t, time.Minute, func() error {
		a = c.must(t, 0, http.MethodGet, "/cluster/status?limit=1", "", nil)
		if !strings.Contains(string(a.body), `"usage":{"rows":1,`) {
			return fmt.Errorf("the row is not counted: %s", a)
		}
		return nil
	})
	anonymous := c.tls.Clone()
	anonymous.Certificates = nil
	c.clients[0] = &http.Client{Transport: transport(anonymous)}
	has("/v1/tables", "WWW-Authenticate", "realm=")
}
