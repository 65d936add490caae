package restart_test

import (
	"encoding/json"
	"fmt"
	"net/http"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"tidal/cmd/tidal/e2e/harness/rig"
	"tidal/cmd/tidal/e2e/tier"
	"tidal/node/api"
	"tidal/roll/plans"
)

// rollTrouble is a roll with a fault at its first node.
type rollTrouble struct {
	*rig.Cluster

	first, second, last int // nodes in the roll's order
}

// After any fault of its first node or of its view of the cluster, a roll pauses, prints
// the cause and the next step, and leaves the second node alone. The other nodes keep serving, and resume
// finishes the roll.
func TestRollPausesAtEachFaultAndResumes(t *testing.T) {
	tier.SkipBelow(t, tier.Release)
	t.Parallel()
	for _, tc := range []struct {
		name    string
		options rig.Options
		run     func(t *testing.T, c *rollTrouble)
	}{
		{"wrong version", rig.Options{}, rollWrongVersion},
		{"never level", rig.Options{}, rollNeverLevel},
		{"flaps", rig.Options{}, rollFlaps},
		{"partial view", rig.Options{}, rollPartialView},
		{"cut off", rig.Options{Apart: true, Visitor: true, Faults: "handover-hold=2s," + rig.QuickReturn}, rollCutOff},
	} {
		t.Run(tc.name, func(t *testing.T) {
			t.Parallel()
			c := &rollTrouble{Cluster: rig.NewCluster(t, tc.options)}
			for _, n := range c.Nodes {
				n.Program = filepath.Join(c.Dir, n.ID+"-bin", "tidal")
				rig.MarkedBinary(t, n.Program, versionA, levelsA)
			}
			c.StartAll(t)
			c.CreateTables(t, rig.FleetTables)
			c.Healthy(t, rig.Patience)
			c.order(t)
			tc.run(t, c)
			if out := c.Roll(t, "resume", "-o", "json"); out.Code != 0 || out.Report.Status != "done" {
				t.Errorf("resume ended with %d\n%s", out.Code, out)
			}
			c.Healthy(t, rig.Patience)
		})
	}
}

// order finds the roll's order of the nodes.
func (c *rollTrouble) order(t *testing.T) {
	t.Helper()
	rig.Eventually(t, rig.Patience, func() error { // the order depends on the owners
		for i, n := range c.Nodes {
			if count := owned(t, c.Cluster, i); count != rig.FleetTables/len(c.Nodes) {
				return fmt.Errorf("%s owns %d tables", n.ID, count)
			}
		}
		return nil
	})
	var p plans.Plan
	if out := c.Roll(t, "--dry-run", "-o", "json"); out.Code != 0 || json.Unmarshal(out.Stdout, &p) != nil || len(p.Nodes) != len(c.Nodes) {
		t.Fatalf("plan ended with %d\n%s", out.Code, out)
	}
	at := func(k int) int {
		return slices.IndexFunc(c.Nodes, func(n *rig.Node) bool { return n.ID == p.Nodes[k].Node })
	}
	c.first, c.second, c.last = at(0), at(1), at(2)
}

// flags returns the flags for a roll of the first one or two nodes.
func (c *rollTrouble) flags(nodes int, args ...string) []string {
	args = append(args, "--yes", "--stall", "5s", "--settle", "2s", "-o", "json", "--only", c.Nodes[c.first].ID)
	if nodes > 1 {
		args = append(args, "--only", c.Nodes[c.second].ID)
	}
	return args
}

// paused checks that a roll paused before its second node and printed the cause and the next command, and
// that all nodes except away serve every table.
func (c *rollTrouble) paused(t *testing.T, cmd *exec.Cmd, why string, away int) {
	t.Helper()
	code, out := ended(t, c.Cluster, cmd)
	if code != 8 || !strings.Contains(out, why) || !strings.Contains(out, "hint: ") || !strings.Contains(out, "tidal roll resume") {
		t.Errorf("exit %d, and want 8 and %q\n%s", code, why, out)
	}
	t.Logf("%s", out[strings.LastIndex(out, "tidal: "):])
	for i, n := range c.Nodes {
		if i != c.first && strings.Contains(out, `"node":"`+n.ID+`","state":"claim"`) {
			t.Errorf("a second node was begun\n%s", out)
		}
		if i == away {
			continue
		}
		for k := range rig.FleetTables {
			if a := c.Must(t, i, http.MethodPut, fmt.Sprintf("/v1/tables/t%d/rows/paused", k), "x", nil); a.Status/100 != 2 {
				t.Errorf("%s serves t%d with %s", n.ID, k, a)
			}
		}
	}
}

// none is no node.
const none = -1

// rollWrongVersion: release B is installed when the plan is made, and is replaced before the node stops.
func rollWrongVersion(t *testing.T, c *rollTrouble) {
	t.Helper()
	n, other := c.Nodes[c.first], filepath.Join(c.Dir, "other")
	place := func(version, levels string) {
		rig.MarkedBinary(t, n.Program+".new", version, levels)
		if err := rig.Run("mv", n.Program+".new", n.Program); err != nil {
			t.Fatal(err)
		}
	}
	place(versionB, levelsB)
	rig.MarkedBinary(t, other, "proctest-release-X", levelsA)
	cmd := begin(t, c.Cluster, `"state":"stop"`, c.flags(1, "--upgrade-to", versionB, "--hook-before", "mv "+other+" "+n.Program)...)
	c.paused(t, cmd, "node "+n.ID+" came back with version proctest-release-X, and "+versionB+" is wanted", none)
	if out := c.Roll(t, "resume", "-o", "json"); out.Code != 8 || !strings.Contains(out.String(), "is wanted") {
		t.Errorf("resumed before it was mended: exit %d\n%s", out.Code, out)
	}
	place(versionB, levelsB)
	if code, out := c.Tidal(t, c.AsAdmin("node", "restart", n.ID, "--wait")...); code != 0 {
		t.Fatalf("node restart: exit %d\n%s", code, out)
	}
}

// rollNeverLevel: the node comes back, and does not catch up.
func rollNeverLevel(t *testing.T, c *rollTrouble) {
	t.Helper()
	n := c.Nodes[c.first]
	command := "kill -TERM $(cat " + filepath.Join(c.Dir, "{node}", "LOCK.tidal") + ")"
	cmd := begin(t, c.Cluster, `"state":"stop"`, c.flags(1, "--driver", "exec", "--command", command)...)
	<-n.Process.Exited()
	n.Start(t, "no-frontier")
	c.paused(t, cmd, "waited for node "+n.ID+" to catch up and be ready, and nothing moved for 5s", c.first)
	if a := c.Must(t, c.first, http.MethodGet, "/health", "", nil); a.Status != http.StatusServiceUnavailable {
		t.Errorf("it is to be behind, and its health is %s", a)
	}
	n.Kill()
	n.Start(t, "")
}

// rollFlaps: the node comes back, and ends while it settles.
func rollFlaps(t *testing.T, c *rollTrouble) {
	t.Helper()
	n := c.Nodes[c.first]
	cmd := begin(t, c.Cluster, `"state":"owners-back"`, c.flags(1)...)
	n.Kill()
	n.Start(t, "")
	c.paused(t, cmd, "node "+n.ID+" does not stay up: it came back as "+n.ID+".2.", c.first)
	c.Healthy(t, rig.Patience)
}

// rollPartialView: another node stops answering while the first is under way.
func rollPartialView(t *testing.T, c *rollTrouble) {
	t.Helper()
	cmd := begin(t, c.Cluster, `"state":"started"`, c.flags(2)...)
	if err := c.Nodes[c.last].Signal(syscall.SIGSTOP); err != nil {
		t.Fatal(err)
	}
	c.paused(t, cmd, "blocks node "+c.Nodes[c.second].ID+": ", c.last)
	if err := c.Nodes[c.last].Signal(syscall.SIGCONT); err != nil {
		t.Fatal(err)
	}
	c.Healthy(t, rig.Patience)
}

// rollCutOff: the operator loses all nodes while working on the first. If that node was not stopped yet,
// it takes its tables back when the claim expires. The journal cannot be updated, and resuming must not
// depend on it.
func rollCutOff(t *testing.T, c *rollTrouble) {
	t.Helper()
	for _, state := range []string{"drain", "started"} {
		ran := c.Local(t, c.first).Incarnation
		cmd := c.cutOff(t, state)
		c.paused(t, cmd, "the journal could not be updated, and still shows the roll as running: no node could be reached", none)
		for i := range c.Nodes {
			if err := c.Net.Heal(len(c.Nodes), i); err != nil {
				t.Fatal(err)
			}
		}
		rig.Eventually(t, api.DefaultClaim+5*time.Second, func() error {
			if c.Local(t, c.first).Draining || owned(t, c.Cluster, c.first) == 0 {
				return fmt.Errorf("%s owns nothing, for an operator that is cut off", c.Nodes[c.first].ID)
			}
			return nil
		})
		if now := c.Local(t, c.first).Incarnation; (now == ran) != (state == "drain") {
			t.Errorf("cut off in %s, the node is %s, and was %s", state, now, ran)
		}
		rig.Eventually(t, api.RollSilence+5*time.Second, func() error {
			if out := c.Roll(t, "status"); !strings.Contains(out.String(), "`tidal roll resume` continues the roll") {
				return fmt.Errorf("status says\n%s", out)
			}
			return nil
		})
		if state == "started" {
			return
		}
		if out := c.Roll(t, "resume", "-o", "json"); out.Code != 0 {
			t.Errorf("resume ended with %d\n%s", out.Code, out)
		}
		c.order(t)
	}
}

// cutOff starts a roll in another namespace, and partitions it from the nodes once the first reaches a state.
func (c *rollTrouble) cutOff(t *testing.T, state string) *exec.Cmd {
	t.Helper()
	visitor := len(c.Nodes)
	alone := c.RollCmd(t, c.flags(2)...)
	line := append(c.Net.Enter(visitor), alone.Args...)
	cmd := exec.Command(line[0], line[1:]...)
	cmd.Env, cmd.SysProcAttr = alone.Env, alone.SysProcAttr
	follow(t, c.Cluster, cmd, `"state":"`+state+`"`)
	for i := range c.Nodes {
		if err := c.Net.Cut(visitor, i); err != nil {
			t.Fatal(err)
		}
	}
	t.Cleanup(func() { _ = cmd.Process.Kill() })
	return cmd
}
