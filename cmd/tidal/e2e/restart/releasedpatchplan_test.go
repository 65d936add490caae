package restart_test

import (
	"os"
	"path/filepath"
	"testing"

	"tidal/cmd/tidal/e2e/harness/rig"
)

// recordPatchPlan records a saved plan with the preset patch-ssh.
// TestReleasedPatchPlansAreStillTreatedAsThePreset of cmd/tidal carries it out.
func recordPatchPlan(t *testing.T, into string) {
	t.Helper()
	c := rig.NewCluster(t, rig.Options{Nodes: 1, Direct: true})
	c.StartAll(t)
	plan := filepath.Join(t.TempDir(), "plan.json")
	args := c.AsAdmin("roll", "--dry-run", "--driver", "exec", "--command", "patch-ssh", "--allow-unavailable", "--out", plan)
	cmd := c.Command(t, args...)
	// The only program in the path is an ssh that answers the question for systemd's stop timeout.
	cmd.Env = append(cmd.Env, "PATH="+writeStandIns(t, map[string]string{"ssh": "echo 90s"}))

	// A check blocks this plan, because the node runs on the roll's own machine. It is saved all the same.
	out, exit := cmd.CombinedOutput()
	if _, err := os.Stat(plan); err != nil {
		t.Fatalf("no plan was saved: %v\n%s", exit, out)
	}
	writeArchive(t, filepath.Join(into, "patch-plan.zip"), filepath.Dir(plan))
}
