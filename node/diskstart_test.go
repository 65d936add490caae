package node_test

import (
	"errors"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/cockroachdb/pebble/v2/vfs/errorfs"

	"tidal/node"
)

// This test fails one sync during startup. Run returns and names the file, although the
// database blocks its callers.
func TestFailedSyncAtStartEndsTheNode(t *testing.T) {
	for suffix, of := range map[string]string{"/db": "its folder", "/MANIFEST-000001": "its list of files", ".log": "its log"} {
		t.Run(of, func(t *testing.T) {
			var failed atomic.Bool
			c := newTestCluster(t, "a")
			c.disk = errorfs.Wrap(vfs.Default, errorfs.InjectorFunc(func(op errorfs.Op) error {
				switch op.Kind {
				case errorfs.OpFileSync, errorfs.OpFileSyncData, errorfs.OpFileSyncTo:
					if strings.HasSuffix(op.Path, suffix) && failed.CompareAndSwap(false, true) {
						return syscall.EIO
					}
				default:
				}
				return nil
			}))
			c.start("a")
			err := c.ends("a")
			disk, ok := errors.AsType[*node.DiskError](err)
			if !ok || !errors.Is(err, syscall.EIO) || !strings.Contains(err.Error(), suffix) || !strings.Contains(err.Error(), "sync ") {
				t.Fatalf("the node ended with %v", err)
			}
			if strings.Contains(err.Error(), "damaged") || !strings.Contains(disk.Hint, "kernel's log") {
				t.Errorf("the error of the failed disk is: %v; hint: %s", err, disk.Hint)
			}
		})
	}
}
