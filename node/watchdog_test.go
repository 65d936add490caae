package node_test

import (
	"sync/atomic"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/cockroachdb/pebble/v2/vfs/errorfs"

	"tidal/node"
)

// TestWatchdogIsFedWhileTheDatabaseOpens: systemd watches a restart in place, in which one call can wait long for the disk.
func TestWatchdogIsFedWhileTheDatabaseOpens(t *testing.T) {
	var (
		blocked atomic.Bool
		fed     atomic.Int32
	)
	answer := make(chan struct{})
	c := newTestCluster(t, "a")
	c.options = func(o *node.Options) {
		o.Alive = func() {
			if blocked.Load() {
				fed.Add(1)
			}
		}
		o.Disk = errorfs.Wrap(vfs.Default, errorfs.InjectorFunc(func(op errorfs.Op) error {
			if op.Kind == errorfs.OpList {
				blocked.Store(true)
				<-answer
			}
			return nil
		}))
	}
	c.start("a")
	defer close(answer)
	c.await("the watchdog is fed", func() (bool, string) { return fed.Load() >= 2, "" })
}
