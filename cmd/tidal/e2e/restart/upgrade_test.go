package restart_test

import (
	"bytes"
	"encoding/json"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"tidal/cmd/tidal/e2e/harness/rig"
	"tidal/cmd/tidal/e2e/tier"
	"tidal/node/api"
)

// Releases: a cluster begins with A, and goes to B, which brings another level. C is two
// levels ahead of A.
const (
	versionA, levelsA = rig.MarkedVersion, "1-1"
	versionB, levelsB = "proctest-release-B", "1-2"
	versionC, levelsC = "proctest-release-C", "2-3"
)

// This test rolls a cluster from release A to B, back, and to B again, under sixteen writers that never
// retry. It then raises the feature level, which rules out a downgrade.
// TestRollInPlaceRefusesNothing checks the latencies.
func TestUpgradeRollbackAndFinalizeRefuseNothing(t *testing.T) {
	tier.SkipBelow(t, tier.Release)
	forEachSize(t, func(t *testing.T, nodes int) {
		t.Helper()
		results := repeat(t, 3, func(t *testing.T) rollResult {
			t.Helper()
			return upgradeRun(t, nodes)
		})
		reportRolls(t, results)
	})
}

func upgradeRun(t *testing.T, nodes int) rollResult {
	t.Helper()
	c := rig.NewCluster(t, rig.Options{Nodes: nodes})
	b := filepath.Join(c.Dir, "release-b")
	rig.MarkedBinary(t, b, versionB, levelsB)
	for _, n := range c.Nodes {
		n.Program = filepath.Join(c.Dir, n.ID+"-bin", "tidal")
		rig.MarkedBinary(t, n.Program, versionA, levelsA)
	}
	c.StartAll(t)
	tables := c.CreateTables(t, rig.FleetTables)
	f := launchKeeping(t, c.Targets(), tables)
	rig.Pause(rollWarm + rollBefore(t))
	rolls := upgrades(t, c, f, b)
	f.Stop()
	r := unnoticed(t, c, f, tables, rolls...)
	noWayBack(t, c)
	return r
}

// upgrades goes from A to B, back, and to B again, and returns the rolls that restarted
// nodes.
func upgrades(t *testing.T, c *rig.Cluster, f *rig.Fleet, b string) []rig.Rolled {
	t.Helper()
	there := upgraded(t, c, f, versionB, settling(t, "--yes", "-o", "json", "--binary", b)...)
	if out := c.Roll(t, "--yes", "--binary", b); out.Code != 0 || strings.Count(out.String(), "it runs "+versionB+" already") != len(c.Nodes) {
		t.Errorf("nodes that run it were not left alone: exit %d\n%s", out.Code, out)
	}
	if out := c.Roll(t, "rollback", "--dry-run"); out.Code != 0 || !strings.Contains(out.String(), versionA) || c.Local(t, 0).Version != versionB {
		t.Errorf("rollback --dry-run: exit %d\n%s", out.Code, out)
	}
	back := upgraded(t, c, f, versionA, settling(t, "rollback", "--yes", "-o", "json")...)
	// Upgrade the first node separately, so that the full roll finds it done.
	one := timedRoll(t, c, f, settling(t, "--yes", "--only", "n1", "-o", "json", "--binary", b)...)
	if one.Code != 0 {
		t.Fatalf("one node: exit %d\n%s", one.Code, one)
	}
	again := upgraded(t, c, f, versionB, settling(t, "--yes", "-o", "json", "--binary", b)...)
	if bytes.Contains(again.Stdout, []byte(`"node":"n1","state":"stop"`)) || !strings.Contains(again.String(), "tidal cluster finalize") {
		t.Errorf("n1, which runs it, was stopped, or what to do next is not said\n%s", again)
	}
	return []rig.Rolled{there, back, one, again}
}

// upgraded rolls, and checks that every node runs the version from the file that its supervisor would start.
func upgraded(t *testing.T, c *rig.Cluster, f *rig.Fleet, version string, args ...string) rig.Rolled {
	t.Helper()
	out := timedRoll(t, c, f, args...)
	if out.Code != 0 || out.Report.Refused != 0 || out.Report.Status != "done" {
		t.Fatalf("roll %v: exit %d\n%s", args, out.Code, out)
	}
	for i, n := range c.Nodes {
		if got := c.Local(t, i).Version; got != version {
			t.Errorf("%s runs %s, want %s", n.ID, got, version)
		}
		file, err := os.ReadFile(n.Program)
		if err != nil || !bytes.Contains(file, []byte(version)) {
			t.Errorf("what would start %s anew is not %s: %v", n.ID, version, err)
		}
	}
	return out
}

// noWayBack raises the feature level, and checks that release A is then refused everywhere.
func noWayBack(t *testing.T, c *rig.Cluster) {
	t.Helper()
	var was []api.Incarnation
	for i := range c.Nodes {
		was = append(was, c.Local(t, i).Incarnation)
	}
	for _, want := range []string{"has feature level 2", "nothing to do"} {
		if code, out := c.Tidal(t, c.AsAdmin("cluster", "finalize", "--yes")...); code != 0 || !strings.Contains(out, want) {
			t.Fatalf("finalize: exit %d\n%s", code, out)
		}
	}
	const sentence = "supports level 1, and the cluster is at level 2"
	rig.Eventually(t, rig.Patience, func() error {
		out := c.Roll(t, "rollback", "--yes")
		if out.Code != 7 || strings.Count(out.String(), sentence) != len(c.Nodes) {
			return fmt.Errorf("rollback: exit %d\n%s", out.Code, out)
		}
		return nil
	})
	c.Admin(t, 7, "roll rollback --dry-run", sentence)
	for i := range c.Nodes {
		if now := c.Local(t, i).Incarnation; now != was[i] {
			t.Errorf("%s was restarted: it is %s", was[i], now)
		}
	}
	// A manual downgrade fails too: the process exits with the reason.
	n := c.Nodes[0]
	if err := n.Stop(30 * time.Second); err != nil {
		t.Fatal(err)
	}
	for _, of := range [][2]string{{versionA, levelsA}, {"proctest-release-D", "3-4"}} { // too old, and too new
		rig.MarkedBinary(t, n.Program, of[0], of[1])
		rig.Ends(t, n, 3, "and the cluster is at level 2")
	}
	rig.MarkedBinary(t, n.Program, versionC, levelsC) // supports the cluster's level
	n.Start(t, "")
	c.Healthy(t, rig.Patience)
	var l api.ClusterLevel
	a := c.Must(t, 1, http.MethodGet, "/v1/cluster/level", "", nil)
	if err := json.Unmarshal(a.Body, &l); err != nil || l.Level != 2 || l.Possible != 2 || len(l.Members) != len(c.Nodes) || l.Members[0].Levels == nil || l.Members[0].Levels.Max != 3 {
		t.Errorf("%v: %s", err, a)
	}
}
