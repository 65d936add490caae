package restart_test

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"tidal/cmd/tidal/e2e/harness"
	"tidal/cmd/tidal/e2e/harness/rig"
	"tidal/cmd/tidal/e2e/tier"
)

// A cluster of the release before is open to clients without grants. It stays so through the upgrade and the rollback,
// although a new cluster is closed to them. The writers never retry.
func TestClientsWithoutGrantsNoticeNoUpgradeFromTheReleaseBefore(t *testing.T) {
	tier.SkipBelow(t, tier.Release)
	release, err := os.ReadFile(rig.Foreign(t, "tidal-0.8.0"))
	if err != nil {
		t.Fatal(err)
	}
	c := rig.NewCluster(t, rig.Options{Direct: true})
	for _, n := range c.Nodes {
		n.Program = filepath.Join(t.TempDir(), "tidal")
		if err = os.WriteFile(n.Program, release, 0o700); err != nil {
			t.Fatal(err)
		}
	}
	c.StartAll(t)
	tables := c.CreateTables(t, 3)

	c.Exits(t, 0, []string{"certs", "issue", "client", "app=writer", "--dir", c.Certs()})
	withoutGrants, err := harness.Certs(c.Certs()).Client("app").ClientTLS()
	if err != nil {
		t.Fatal(err)
	}
	targets := c.Targets()
	for i := range targets {
		targets[i].TLS = withoutGrants
	}
	f := launchKeeping(t, targets, tables)
	f.AwaitAcked(t, 100)

	var rolls []rig.Rolled
	for _, args := range [][]string{{"--binary", rig.Binary(t)}, {"rollback"}} {
		rolled := timedRoll(t, c, f, settling(t, append(args, "--yes", "-o", "json")...)...)
		if rolled.Code != 0 {
			t.Fatalf("roll %v: exit %d\n%s", args, rolled.Code, rolled)
		}
		wantsRelease := args[0] == "rollback"
		for i, n := range c.Nodes {
			if version := c.Local(t, i).Version; strings.HasPrefix(version, "0.8.0") != wantsRelease {
				t.Errorf("after roll %v, %s runs %s", args, n.ID, version)
			}
		}
		c.Admin(t, 0, "access default", "has its certificate's role on every table")
		rolls = append(rolls, rolled)
	}

	f.Stop()
	unnoticed(t, c, f, tables, rolls...)
}
