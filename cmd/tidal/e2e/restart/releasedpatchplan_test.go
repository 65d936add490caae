package restart_test

import (
	"encoding/json"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"tidal/cmd/tidal/e2e/harness/rig"
	"tidal/cmd/tidal/e2e/tier"
)

// recordingSSH stands in for ssh, and runs nothing. It notes each patch and reboot in a file, and
// refuses the reboot, so that the roll pauses without waiting for the machine.
const recordingSSH = `
case $* in
*TimeoutStopUSec*) echo 90s ;;
*apt-get*) echo patch >>"$0.calls" ;;
*"systemctl reboot"*) echo reboot >>"$0.calls"; exit 1 ;;
esac`

// writeStandIns writes shell scripts into a new folder, for use in PATH.
func writeStandIns(t *testing.T, scriptsByName map[string]string) (dir string) {
	t.Helper()
	dir = t.TempDir()
	for name, script := range scriptsByName {
		if err := os.WriteFile(filepath.Join(dir, name), []byte("#!/bin/sh\n"+script+"\n"), 0o700); err != nil {
			t.Fatal(err)
		}
	}
	return dir
}

// patchedCluster is a cluster whose rolls find no other program than recordingSSH. It has one node,
// because a roll refuses to reboot a machine with several.
type patchedCluster struct {
	*rig.Cluster

	programs string
}

func startPatchedCluster(t *testing.T) patchedCluster {
	t.Helper()
	c := rig.NewCluster(t, rig.Options{Nodes: 1, Direct: true})
	c.StartAll(t)
	return patchedCluster{Cluster: c, programs: writeStandIns(t, map[string]string{"ssh": recordingSSH})}
}

func (c patchedCluster) roll(t *testing.T, wantCode int, args ...string) string {
	t.Helper()
	cmd := c.Command(t, append(c.AsAdmin("roll"), args...)...)
	cmd.Env = append(cmd.Env, "PATH="+c.programs)
	out, err := cmd.CombinedOutput()
	if cmd.ProcessState.ExitCode() != wantCode {
		t.Fatalf("tidal roll %v: %v, want exit code %d\n%s", args, err, wantCode, out)
	}
	return string(out)
}

// savePlan saves the plan of a roll with the preset patch-ssh, and returns its path.
func (c patchedCluster) savePlan(t *testing.T) string {
	t.Helper()
	path := filepath.Join(t.TempDir(), "plan.json")
	c.roll(t, 0, "--dry-run", "--driver", "exec", "--command", "patch-ssh", "--allow-unavailable", "--out", path)
	return path
}

func recordPatchPlan(t *testing.T, into string) {
	t.Helper()
	plan := startPatchedCluster(t).savePlan(t)
	writeArchive(t, filepath.Join(into, "patch-plan.zip"), filepath.Dir(plan))
}

// A plan may store the text of a preset's command instead of its name. If a later release took that
// text for an ordinary command, it would reboot without the checks that follow the patch.
func TestReleasedPatchPlansAreStillTreatedAsThePreset(t *testing.T) {
	tier.Slow(t)
	t.Parallel()
	forEachRecord(t, "patch-plan.zip", checkPatchPlan)
}

func checkPatchPlan(t *testing.T, path string) {
	t.Helper()
	dir := t.TempDir()
	readArchive(t, path, dir)
	planFile := filepath.Join(dir, "plan.json")
	c := startPatchedCluster(t)

	// A plan is valid only for the processes that it was made for, so it gets today's identities.
	var recorded, current map[string]json.RawMessage
	readJSON(t, planFile, &recorded)
	readJSON(t, c.savePlan(t), &current)
	for _, field := range []string{"cluster_id", "nodes", "tables"} {
		recorded[field] = current[field]
	}
	writeJSON(t, planFile, recorded)

	const exitPaused = 8
	out := c.roll(t, exitPaused, "--plan", planFile, "--yes", "--verbose")
	for _, signOfPreset := range []string{`kill-time +ok`, `hosts +ok`, `is being patched`, `was not restarted`} {
		if !regexp.MustCompile(signOfPreset).MatchString(out) {
			t.Errorf("the roll does not print %q:\n%s", signOfPreset, out)
		}
	}
	calls, err := os.ReadFile(filepath.Join(c.programs, "ssh.calls"))
	if err != nil || strings.TrimSpace(string(calls)) != "patch\nreboot" {
		t.Errorf("ssh was called for %q, want a patch and then a reboot: %v", calls, err)
	}
}
