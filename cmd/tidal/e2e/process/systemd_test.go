package process_test

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"
)

func TestSystemdAcceptsExampleUnits(t *testing.T) {
	t.Parallel()
	need(t, "systemd-analyze")
	dir := t.TempDir()
	for _, unit := range []string{"tidal.service", "tidal.socket"} {
		b, err := os.ReadFile(filepath.Join("..", "..", "..", "..", "examples", "systemd", unit))
		if err != nil {
			t.Fatal(err)
		}
		text := strings.Replace(string(b), "/var/lib/tidal/bin/tidal", binary(t), 1)
		if err := os.WriteFile(filepath.Join(dir, unit), []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	cmd := exec.Command("systemd-analyze", "verify", filepath.Join(dir, "tidal.service"), filepath.Join(dir, "tidal.socket"))
	cmd.Env = append(os.Environ(), "SYSTEMD_UNIT_PATH="+dir+":")
	if out, err := cmd.CombinedOutput(); err != nil || len(out) > 0 {
		t.Errorf("systemd-analyze verify: %v\n%s", err, out)
	}
}

// This test runs a node on a socket that another process holds, as systemd does. A client that
// connects before the node has started waits for it.
func TestSocketActivationHoldsClientsUntilNodeStarts(t *testing.T) {
	t.Parallel()
	need(t, "systemd-socket-activate")
	c := newCluster(t, clusterOptions{plain: true})
	n := c.nodes[0]
	n.enter = []string{"systemd-socket-activate", "-l", n.listen}
	n.start(t, "")
	n.enter = nil
	for _, other := range c.nodes[1:] {
		other.start(t, "")
	}
	c.healthy(t, 30*time.Second)
	if tail := n.tail(100); !strings.Contains(tail, "msg=listening") {
		t.Errorf("it did not take the port:\n%s", tail)
	}
	if err := n.stop(30 * time.Second); err != nil {
		t.Error(err)
	}
}
