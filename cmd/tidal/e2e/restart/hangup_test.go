package restart_test

import (
	"syscall"
	"testing"
	"time"

	"tidal/cmd/tidal/e2e/harness/rig"
)

// SIGHUP, from a closed terminal or a habitual reload, does not stop a node.
func TestHangupDoesNotStopNode(t *testing.T) {
	t.Parallel()
	c := rig.NewCluster(t, rig.Options{})
	c.StartAll(t)
	if err := c.Nodes[0].Signal(syscall.SIGHUP); err != nil {
		t.Fatal(err)
	}
	for end := time.Now().Add(time.Second); time.Now().Before(end); rig.Pause(100 * time.Millisecond) {
		if !c.Nodes[0].Running() {
			t.Fatal("the node has ended")
		}
	}
	if err := c.Health(0); err != nil {
		t.Error(err)
	}
}
