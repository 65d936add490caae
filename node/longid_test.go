package node_test

import (
	"bytes"
	"net/http"
	"strings"
	"testing"

	"tidal/node"
	"tidal/node/api"
	"tidal/node/config"
)

// A node joins with the founders' configuration, and an id of 63
// characters stays out of the log until the cluster is at feature level 2.
func TestLongNodeIDNeedsFeatureLevel2(t *testing.T) {
	t.Parallel()
	long := strings.Repeat("p", api.MaxNode)
	c := newTestCluster(t, "a", long)
	c.secure()
	start := func(id string, level uint64) {
		c.options = func(o *node.Options) { o.Levels = api.Levels{Min: 1, Max: level} }
		c.startWith(id, func(cfg *config.Config) { delete(cfg.Cluster.Members, long) })
	}
	start("a", 1)
	c.ready("a")
	c.leave("a")
	start("a", 2)
	c.ready("a")
	start(long, 2)
	refusal := []byte("need feature level 2")
	c.await("the refusal", func() (bool, string) {
		_, body, _ := c.do(http.MethodGet, long, "/health", nil)
		return bytes.Contains(body, refusal), string(body)
	})
	if _, body, _ := c.do(http.MethodPost, "a", "/v1/nodes/"+long+"/replace", nil); !bytes.Contains(body, refusal) {
		t.Errorf("replace at level 1: %s", body)
	}
	if code, body, _ := c.do(http.MethodPut, "a", "/v1/cluster/level", []byte(`{"level":2}`)); code != http.StatusOK {
		t.Fatalf("finalize: %d %s", code, body)
	}
	c.ready(long)
}
