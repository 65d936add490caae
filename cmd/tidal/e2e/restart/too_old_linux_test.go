package restart_test

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"tidal/cmd/tidal/e2e/harness/rig"
	"tidal/cmd/tidal/e2e/tier"
	"tidal/node/api"
)

// tooOld is the newest release that does not work with this one.
const tooOld = "0.7.0"

const wayOn = "roll the cluster to 0.8.0 first"

// wantRefusalBy runs a command with a released binary, which must fail and say why.
func wantRefusalBy(t *testing.T, c *rig.Cluster, release, reason string, args ...string) {
	t.Helper()
	cmd := c.Command(t, c.AsAdmin(args...)...)
	cmd.Path = rig.Foreign(t, "tidal-"+release)
	out, err := cmd.CombinedOutput()
	if err == nil || !strings.Contains(string(out), reason) {
		t.Fatalf("tidal %v of %s: %v, want a refusal with %q\n%s", args, release, err, reason, out)
	}
	t.Logf("tidal %v of %s: %v\n%s", args, release, err, out)
}

func runAs(t *testing.T, c *rig.Cluster, release, line string) {
	t.Helper()
	cmd := c.Command(t, c.AsAdmin(strings.Fields(line)...)...)
	cmd.Path = rig.Foreign(t, "tidal-"+release)
	if out, err := cmd.CombinedOutput(); err != nil {
		t.Fatalf("tidal %s of %s: %v\n%s", line, release, err, out)
	}
}

func incarnationsOf(t *testing.T, c *rig.Cluster) string {
	t.Helper()
	var all []api.Incarnation
	for i := range c.Nodes {
		all = append(all, c.Local(t, i).Incarnation)
	}
	return fmt.Sprint(all)
}

func awaitInLog(t *testing.T, n *rig.Node, text string) {
	t.Helper()
	rig.Eventually(t, rig.Patience, func() error {
		if log := n.Tail(100); !strings.Contains(log, text) {
			return fmt.Errorf("the log of %s lacks %q:\n%s", n.ID, text, log)
		}
		return nil
	})
}

func TestClusterThatIsTooOldIsRefusedBeforeANodeStopsAndItsStoppedDataOpens(t *testing.T) {
	tier.SkipBelow(t, tier.Release)
	c := rig.NewCluster(t, rig.Options{Direct: true})
	runRelease(t, c, tooOld)
	c.StartAll(t)
	runAs(t, c, tooOld, "tables create books")
	runAs(t, c, tooOld, "rows put books moby-dick Ishmael")
	before := incarnationsOf(t, c)

	for _, line := range []string{"status", "rows put books moby-dick Ahab", "roll --yes --binary " + rig.Binary(t)} {
		c.Admin(t, 7, line, "runs "+tooOld, wayOn, "or stop all nodes")
	}
	c.Exits(t, 7, c.AsAdminAt(c.Nodes[:1], "status"), wayOn)
	for _, release := range []string{tooOld, api.OldestRelease()} {
		wantRefusalBy(t, c, release, wayOn, "roll", "--yes", "--binary", rig.Binary(t))
	}
	if after := incarnationsOf(t, c); after != before {
		t.Fatalf("a node was restarted: the incarnations were %s, and are %s", before, after)
	}

	// An operator who replaces one node by hand learns the reason from its log.
	first := c.Nodes[0]
	if err := first.Stop(rig.Patience); err != nil {
		t.Fatal(err)
	}
	first.Program = rig.Binary(t)
	first.Start(t, "")
	awaitInLog(t, first, wayOn)

	for _, n := range c.Nodes {
		n.Kill()
		n.Program = rig.Binary(t)
	}
	c.StartAll(t)
	c.Admin(t, 0, "rows get books moby-dick", "Ishmael")
	c.Admin(t, 0, "roll --dry-run")
}

func TestNodeOrBinaryThatIsTooOldStaysOutOfACluster(t *testing.T) {
	tier.SkipBelow(t, tier.Release)
	old := rig.Foreign(t, "tidal-"+tooOld)
	c := rig.NewCluster(t, rig.Options{Nodes: 4, Joiners: 1, Direct: true})
	for _, n := range c.Founders() {
		n.Program = filepath.Join(t.TempDir(), "tidal")
		rig.MarkedBinary(t, n.Program, rig.MarkedVersion, "1-5")
	}
	c.StartAll(t)

	c.Admin(t, 7, "roll --yes --binary "+old, "no node was stopped", "the binary is "+tooOld)
	c.Admin(t, 7, "roll --yes --driver manual --upgrade-to "+tooOld, "the binary is "+tooOld)

	joiner := c.Nodes[3]
	joiner.Program = old
	joiner.Start(t, "")
	awaitInLog(t, joiner, "works only with nodes of 0.8.0 or later")
}

// The jobs of later releases send the same requests as those of the release before, and their backups are complete.
func TestBackupJobThatWouldOmitSettingsIsRefused(t *testing.T) {
	tier.SkipBelow(t, tier.Release)
	c := rig.NewCluster(t, rig.Options{Nodes: 1, Direct: true})
	c.StartAll(t)
	c.Admin(t, 0, "tables create books")
	file := filepath.Join(t.TempDir(), "backup.gz")

	wantRefusalBy(t, c, "0.3.0", "upgrade it to 0.8.0 or later", "backup", "create", file)
	if _, err := os.Stat(file); err == nil {
		t.Error("the refused job has left a backup")
	}

	runAs(t, c, api.OldestRelease(), "backup create "+file)
}
