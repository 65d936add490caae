package backup_test

import (
	"strings"
	"testing"

	"tidal/cmd/tidal/e2e/harness/rig"
	"tidal/cmd/tidal/e2e/tier"
)

func TestCommandsSayWhichBackupsTheyStop(t *testing.T) {
	tier.SkipBelow(t, tier.Smoke)
	t.Parallel()
	c := rig.NewCluster(t, rig.Options{Nodes: 1, Direct: true})
	c.StartAll(t)
	c.Admin(t, 0, "access default all --yes")
	silent := func(line string) {
		t.Helper()
		if out := c.Admin(t, 0, line); strings.Contains(out, "note:") {
			t.Errorf("tidal %s stops no backup, and says:\n%s", line, out)
		}
	}
	const confined = "if client job runs the archiver"
	silent("tables create t --no-history")
	silent("tables create u --history 1h")
	c.Admin(t, 0, "access grant job=reader --table t", confined)
	silent("access grant job=reader --table u")
	c.Admin(t, 0, "access default none", "an archiver")
	for _, line := range []string{"access revoke job --all", "access reset job --yes"} {
		c.Admin(t, 0, "access grant job=reader --table *")
		c.Admin(t, 0, line, confined)
	}

	c.Nodes[0].Kill()
	recovery := []string{"cluster", "recover", "--data", c.Data(c.Nodes[0].ID)}
	c.Exits(t, 0, append(recovery, "--dry-run"), "new prefix", "Nothing prunes", "cluster_id")
	c.Exits(t, 0, append(recovery, "--yes"), "4. An archiver stops")
}
