package process_test

import (
	"syscall"
	"testing"
	"time"
)

// SIGHUP, from a closed terminal or a habitual reload, does not stop a node.
func TestHangupDoesNotStopNode(t *testing.T) {
	t.Parallel()
	c := newCluster(t, clusterOptions{})
	c.startAll(t)
	if err := c.nodes[0].signal(syscall.SIGHUP); err != nil {
		t.Fatal(err)
	}
	for end := time.Now().Add(time.Second); time.Now().Before(end); pause(100 * time.Millisecond) {
		if !c.nodes[0].running() {
			t.Fatal("the node has ended")
		}
	}
	if err := c.health(0); err != nil {
		t.Error(err)
	}
}
