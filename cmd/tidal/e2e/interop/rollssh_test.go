package interop_test

import (
	"bytes"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"tidal/cmd/tidal/e2e/harness/foreign"
	"tidal/cmd/tidal/e2e/harness/rig"
	"tidal/cmd/tidal/e2e/tier"
)

// newSSHD starts an sshd whose systemctl stops that host's node by SIGTERM, and starts it again.
func newSSHD(t *testing.T, c *rig.Cluster) *foreign.SSHD {
	t.Helper()
	var hosts []string
	for _, n := range c.Nodes {
		at, _, _ := net.SplitHostPort(n.Listen)
		hosts = append(hosts, at)
	}
	return foreign.StartSSHD(t, hosts, fmt.Sprintf(`#!/bin/sh
[ "$*" = "show --property=TimeoutStopUSec --value tidal" ] && { echo 30s; exit; }
[ "$*" = "restart tidal" ] || { echo "Unknown operation: $*" >&2; exit 5; }
set -e
cd %s
set -- $SSH_CONNECTION # of the client, its port, of the server
n=n${3##*.}
echo "$n" >> %s
pid=$(cat $n/LOCK.tidal)
kill -TERM "$pid"
while kill -0 "$pid" 2>/dev/null; do sleep 0.05; done
setsid -f %s serve --config $n.toml >> $n.log 2>&1 < /dev/null
`, c.Dir, filepath.Join(c.Dir, "restarted"), rig.Binary(t)))
}

// This test rolls a cluster with the preset systemd-ssh, through a real ssh and sshd, under clients
// behind a load balancer. Untrusted names must not be executed as commands.
func TestRollOverSSHRestartsNodesAndQuotesNames(t *testing.T) {
	tier.SkipBelow(t, tier.Release)
	c := rig.NewCluster(t, rig.Options{Direct: true, Hosts: true})
	c.StartAll(t)
	s := newSSHD(t, c)
	t.Cleanup(func() { // stop the processes that the fake systemctl started
		for _, n := range c.Nodes {
			b, _ := os.ReadFile(filepath.Join(c.Dir, n.ID, "LOCK.tidal"))
			if pid, err := strconv.Atoi(strings.TrimSpace(string(b))); err == nil && pid > 1 {
				_ = syscall.Kill(pid, syscall.SIGKILL)
			}
		}
	})
	tables := c.CreateTables(t, rig.FleetTables)
	f := rig.Launch(t, c.Targets(), rig.FleetOptions{Tables: tables, PerTable: 2, Rate: 50})
	cmd := c.RollCmd(t, "--yes", "--driver", "exec", "--command", "systemd-ssh", "--settle", "300ms", "-o", "json")
	cmd.Env = append(cmd.Env, "PATH="+filepath.Join(s.Dir, "local")+":"+os.Getenv("PATH"))
	out, err := cmd.CombinedOutput()
	lasted := time.Since(f.Began)
	f.Stop()
	r := rig.Summarise(f.Writes(), lasted)
	t.Logf("%s", r)
	if err != nil || r.Refused > 0 || !bytes.Contains(out, []byte(`"status":"done"`)) {
		t.Errorf("%v\n%s", err, out)
	}
	restarted, err := os.ReadFile(filepath.Join(c.Dir, "restarted"))
	if lines := strings.Fields(string(restarted)); err != nil || len(lines) != len(c.Nodes) {
		t.Errorf("systemctl was run on %v, %v", lines, err)
	}
	for i, n := range c.Nodes {
		if start := c.Local(t, i).Incarnation.Start; start != 2 {
			t.Errorf("%s was started %d times", n.ID, start)
		}
	}
	wrong, _ := rig.ReadBack(c.Targets(), append(f.Writes(), f.Unsent(tables)...), rig.FollowerLag)
	rig.ShowList(t, "read back", wrong)

	// No text that the remote shell would interpret is sent, and a missing unit pauses the roll.
	cmd = c.RollCmd(t, "--yes", "--only", "n1", "--driver", "exec", "--stall", "3s", "--settle", "0s",
		"--command", "ssh -o BatchMode=yes -- {host} sudo systemctl restart {node}")
	cmd.Env = append(cmd.Env, "PATH="+filepath.Join(s.Dir, "local")+":"+os.Getenv("PATH"))
	out, _ = cmd.CombinedOutput()
	if code := cmd.ProcessState.ExitCode(); code != 8 || !bytes.Contains(out, []byte("Unknown operation: restart n1")) {
		t.Errorf("a unit that is not there: exit %d\n%s", code, out)
	}
	if got := c.Local(t, 0).Incarnation; got.Start != 2 {
		t.Errorf("n1 is %s", got)
	}
}
