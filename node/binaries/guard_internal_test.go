package binaries

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"tidal/node/rules/trial"
)

// environmentWith returns an environment whose only variable is a handover.
func environmentWith(t *testing.T, given handover) func(string) (string, bool) {
	t.Helper()
	variable, err := given.variable()
	mustSucceed(t, err)
	return func(name string) (string, bool) { return strings.CutPrefix(variable, name+"=") }
}

// After the node's death, another process may have got its pid.
func TestGuardSignalsNoProcessButItsParent(t *testing.T) {
	stranger := exec.CommandContext(t.Context(), "cat")
	input, err := stranger.StdinPipe()
	mustSucceed(t, err)
	mustSucceed(t, stranger.Start())

	mustSucceed(t, signalParent(stranger.Process.Pid, syscall.SIGKILL))

	input.Close()
	if err = stranger.Wait(); err != nil {
		t.Errorf("the other process ends with %v", err)
	}
}

func TestGuardDoesNotBlameANodeWhoseReportsHaveEnded(t *testing.T) {
	given := handover{Terms: trial.Terms{Patience: time.Hour}, Folder: t.TempDir(), NodePID: os.Getpid()}
	mustSucceed(t, RunGuard(environmentWith(t, given), strings.NewReader("...")))

	if verdict, err := os.ReadFile(filepath.Join(given.Folder, verdictFile)); err == nil {
		t.Errorf("the guard has left the verdict %q", verdict)
	}
}

// A child of the node inherits its environment, but neither its guard nor its descriptors.
func TestTrialOfAnotherProcessIsNotTakenOver(t *testing.T) {
	given := handover{Folder: filepath.Join(t.TempDir(), "absent"), NodePID: os.Getpid() + 1, GuardPID: os.Getpid() + 2}

	if running, err := Resume(environmentWith(t, given)); running != nil || err != nil {
		t.Errorf("got %+v and %v, want no trial", running, err)
	}
}
