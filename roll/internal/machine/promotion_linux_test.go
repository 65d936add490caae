package machine_test

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"tidal/roll/internal/machine"
)

func machineWithRealProcesses(t *testing.T) machine.Machine {
	t.Helper()

	shell := fakeShell{dir: t.TempDir()}
	shell.write(t, "ssh", "#!/bin/sh\n"+`exec sh -c "$*"`)
	shell.write(t, "sudo", "#!/bin/sh\n"+`shift; exec "$@"`)
	shell.write(t, "systemd-run", "#!/bin/sh\nexit 1")
	if err := os.Symlink("/proc", filepath.Join(shell.dir, "proc")); err != nil {
		t.Fatal(err)
	}
	return machine.OfRecipe(shell, "ssh", "")
}

// startProcess starts a process with a title in a data folder of its own.
func startProcess(t *testing.T, title string) (pid int, statusFile string) {
	t.Helper()

	process := exec.CommandContext(t.Context(), "sleep", "600")
	process.Args[0] = title
	process.Dir = t.TempDir()
	statusFile = filepath.Join(process.Dir, "postmaster.pid")
	if err := os.WriteFile(statusFile, []byte("1\nstandby \n"), 0o600); err != nil {
		t.Fatal(err)
	}

	if err := process.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = process.Wait() }) // The end of the test has killed it.
	return process.Process.Pid, statusFile
}

func isStopped(t *testing.T, pid int) bool {
	t.Helper()

	status, err := os.ReadFile(fmt.Sprintf("/proc/%d/status", pid))
	if err != nil {
		t.Fatal(err)
	}
	return strings.Contains(string(status), "(stopped)")
}

func TestPromotionIsSuspendedUntilTheShutdownAnOrderOrTheLimit(t *testing.T) {
	const long = 5 * time.Minute
	host := machineWithRealProcesses(t)

	for name, c := range map[string]struct {
		limit time.Duration
		end   func(pid int, statusFile string) error
	}{
		"shutdown": {long, func(_ int, statusFile string) error { return os.WriteFile(statusFile, []byte("1\nstopping\n"), 0o600) }},
		"order":    {long, func(pid int, _ string) error { return host.ContinuePromotion(t.Context(), pid) }},
		"limit":    {3 * time.Second, func(int, string) error { return nil }},
	} {
		pid, statusFile := startProcess(t, "postgres: prod: startup recovering 00000001")
		if err := host.SuspendPromotion(t.Context(), pid, c.limit); err != nil || (c.limit == long && !isStopped(t, pid)) {
			t.Fatalf("%s: the process goes on: %v", name, err)
		}

		if err := c.end(pid, statusFile); err != nil {
			t.Fatal(err)
		}
		for giveUp := time.After(time.Minute); isStopped(t, pid); {
			select {
			case <-giveUp:
				t.Fatalf("%s: the process stays stopped", name)
			case <-time.After(20 * time.Millisecond):
			}
		}
	}
}

func TestOnlyTheStartupProcessIsSuspended(t *testing.T) {
	pid, _ := startProcess(t, "postgres: prod: checkpointer")

	if err := machineWithRealProcesses(t).SuspendPromotion(t.Context(), pid, time.Minute); err == nil || isStopped(t, pid) {
		t.Errorf("another process was stopped, or the error is %v", err)
	}
}
