package healthy

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"tidal/cmd/tidal/e2e/harness"
	"tidal/cmd/tidal/e2e/harness/foreign"
	"tidal/cmd/tidal/e2e/harness/rig"
)

// checkLockOutlivesKilledRoll kills a roll whose restart command has not stopped its node yet. That command will still do
// so, and therefore no colleague may stop another node. It leaves the roll open.
func checkLockOutlivesKilledRoll(t *testing.T, c *foreign.Services) {
	t.Helper()
	command := exec.CommandContext(t.Context(), rig.Binary(t), "roll", "--yes", "--max-refusals=1000")
	command.Env = append(harness.Environment(), "TIDAL_CONFIG="+filepath.Join(c.Dir, "config.toml"))
	killed, err := harness.Start(command, filepath.Join(c.Dir, "killed-roll.log"))
	if err != nil {
		t.Fatal(err)
	}

	// The command ends when its file is gone.
	t.Cleanup(func() {
		killed.Kill()
		requests, _ := filepath.Glob(filepath.Join(c.Dir, "*.restart")) // The pattern is valid.
		for _, request := range requests {
			_ = os.Remove(request) // The folder is removed anyway.
		}
	})

	awaitRestartRequest(t, c)
	killed.Kill()

	// A colleague's roll waits for longer than a lock lives, unless it sees that somebody renews it.
	colleague := copyOperatorsFile(t, c)
	checkRollIsLockedOut(t, c, colleague)

	if status, _ := runTidalWith(t, colleague, "status"); !strings.Contains(status, "is rolling this cluster") {
		t.Errorf("the colleague's status does not forbid the stops:\n%s", status)
	}
}
