package node_test

import (
	"net/http"
	"sync/atomic"
	"syscall"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/cockroachdb/pebble/v2/vfs/errorfs"
)

// A node starts, serves and restarts although its free space is never readable.
func TestNodeRunsWithUnreadableFreeSpace(t *testing.T) {
	t.Parallel()
	var looks atomic.Int64
	c := newTestCluster(t, "a")
	c.disk = errorfs.Wrap(vfs.Default, errorfs.InjectorFunc(func(op errorfs.Op) error {
		if op.Kind != errorfs.OpGetDiskUsage {
			return nil
		}
		looks.Add(1)
		return syscall.EIO
	}))
	c.start("a")
	c.ready("a")
	c.tableOfOne("a")
	c.leave("a")
	c.start("a")
	c.ready("a")
	if code, body, _ := c.do(http.MethodGet, "a", "/v1/tables/t/rows/before", nil); code != http.StatusOK {
		t.Errorf("the row after a restart: %d %s", code, body)
	}
	seen := looks.Load()
	c.await("the database and the node look again", func() (bool, string) { return looks.Load() >= seen+3, "" })
	if code, body, _ := c.do(http.MethodGet, "a", "/health", nil); code != http.StatusOK {
		t.Errorf("the node is not ready: %d %s", code, body)
	}
}
