package healthy

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"tidal/cmd/tidal/e2e/harness"
	"tidal/cmd/tidal/e2e/harness/foreign"
	"tidal/cmd/tidal/e2e/harness/rig"
)

// Patience is the time that a cluster gets for a step, also on a busy machine.
const Patience = 3 * time.Minute

// CheckRoll describes the cluster with these flags, and requires that a roll restarts each node once.
func CheckRoll(t *testing.T, c *foreign.Services, flags ...string) {
	t.Helper()
	tidal := func(args ...string) error {
		_, err := runTidal(t, c, args...)
		return err
	}

	// The command asks the test for a restart by making a file, and waits until that is gone.
	request := filepath.Join(c.Dir, "{host}.restart")
	add := append([]string{"context", "add", "prod", "--command", "touch " + request + "; while [ -e " + request + " ]; do sleep 0.1; done"}, flags...)
	for _, s := range c.All {
		add = append(add, "--node", s.ID+"="+s.Host)
	}
	if err := tidal(add...); err != nil {
		t.Fatal(err)
	}
	rig.Eventually(t, Patience, func() error { return tidal("roll", "--dry-run") })
	forgetLastNodeAndAddItAsPrinted(t, c)
	rig.Eventually(t, Patience, func() error { return tidal("roll", "--dry-run") })
	awaitVerdictWithoutWarning(t, c)

	// A busy machine fails attempts of the canary, so other tests count those. A lost write still fails this roll.
	hookLog := filepath.Join(c.Dir, "hooks.log")
	ended := make(chan error, 1)
	var report string
	go func() {
		var err error
		report, err = runTidal(t, c, "roll", "--yes", "--settle=1s", "--max-refusals=1000",
			`--hook-before-handover=echo "before $TIDAL_NODE $TIDAL_SUCCESSOR_HOST" >>`+hookLog,
			`--hook-after-handover=echo "after $TIDAL_HANDED_OVER" >>`+hookLog)
		ended <- err
	}()
	colleague := copyOperatorsFile(t, c)
	checkRollIsLockedOut(t, c, colleague)
	if err := restartOnRequest(c, ended); err != nil {
		t.Fatal(err)
	}
	if output, _ := runTidalWith(t, colleague, "roll", "--dry-run"); strings.Contains(output, "has locked the cluster") {
		t.Errorf("the lock outlives its roll:\n%s", output)
	}

	for _, s := range c.All {
		if s.Starts() != 2 {
			t.Errorf("node %s was started %d times, want 2", s.ID, s.Starts())
		}
	}

	if warning := harness.FirstWarning(report); warning != "" {
		t.Errorf("the roll of a healthy cluster prints %q:\n%s", warning, report)
	}
	awaitVerdictWithoutWarning(t, c)

	hasRoute := strings.Contains(strings.Join(flags, " "), "client_address")
	if hasRoute != regexp.MustCompile(`(?m)^route +[1-9]`).MatchString(report) {
		t.Errorf("the report is wrong about the applications' route:\n%s", report)
	}

	// A server of NATS without streams has nothing to hand over.
	hookCalls, _ := os.ReadFile(hookLog)
	hasHandedOver := regexp.MustCompile(`before \w 127\.0\.0\.\d+\nafter yes\n`).Match(hookCalls)
	if !hasHandedOver && !slices.Contains(flags, "--profile=nats") {
		t.Errorf("the hooks around the handover have written %q", hookCalls)
	}

	checkLockOutlivesKilledRoll(t, c)
}

// awaitVerdictWithoutWarning requires that the commands which look at the cluster succeed, and raise no false alarm.
func awaitVerdictWithoutWarning(t *testing.T, c *foreign.Services) {
	t.Helper()
	for _, command := range []string{"status", "check", "top"} {
		rig.Eventually(t, Patience, func() error {
			output, err := runTidal(t, c, command)
			if err == nil && harness.FirstWarning(output) != "" {
				return fmt.Errorf("tidal %s warns:\n%s", command, output)
			}
			return err
		})
	}
}

// copyOperatorsFile returns the operator's file of a colleague, whose journal is another one.
func copyOperatorsFile(t *testing.T, c *foreign.Services) string {
	t.Helper()
	recipe, err := os.ReadFile(filepath.Join(c.Dir, "config.toml"))
	if err != nil {
		t.Fatal(err)
	}

	copied := filepath.Join(t.TempDir(), "config.toml")
	if err = os.WriteFile(copied, recipe, 0o600); err != nil {
		t.Fatal(err)
	}
	return copied
}

func awaitRestartRequest(t *testing.T, c *foreign.Services) {
	t.Helper()
	rig.Eventually(t, Patience, func() error {
		if requests, _ := filepath.Glob(filepath.Join(c.Dir, "*.restart")); len(requests) == 0 {
			return errors.New("the first roll has not asked for a restart")
		}
		return nil
	})
}

// checkRollIsLockedOut tries a second roll while the first one waits for its first restart.
func checkRollIsLockedOut(t *testing.T, c *foreign.Services, operatorsFile string) {
	t.Helper()
	awaitRestartRequest(t, c)

	const exitLocked = 9
	output, err := runTidalWith(t, operatorsFile, "roll", "--yes", "--hook-before", "false")
	if exit, hasExited := errors.AsType[*exec.ExitError](err); !hasExited || exit.ExitCode() != exitLocked {
		t.Errorf("the roll of a second operator ended with %v:\n%s", err, output)
	}
}

func runTidal(t *testing.T, c *foreign.Services, args ...string) (string, error) {
	t.Helper()
	return runTidalWith(t, filepath.Join(c.Dir, "config.toml"), args...)
}

func runTidalWith(t *testing.T, operatorsFile string, args ...string) (string, error) {
	t.Helper()
	cmd := exec.CommandContext(t.Context(), rig.Binary(t), args...)
	cmd.Env = append(harness.Environment(), "TIDAL_CONFIG="+operatorsFile)
	output, err := cmd.CombinedOutput()
	if err != nil {
		err = fmt.Errorf("tidal %s: %w\n%s", args[0], err, output)
	}
	return string(output), err
}

// forgetLastNodeAndAddItAsPrinted replaces the last node of the recipe with the line that `tidal status` prints without it.
func forgetLastNodeAndAddItAsPrinted(t *testing.T, c *foreign.Services) {
	t.Helper()
	path := filepath.Join(c.Dir, "config.toml")
	recipe, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	lastNode := regexp.MustCompile(`[a-z0-9-]+ = \{ host = "` + regexp.QuoteMeta(c.All[len(c.All)-1].Host) + `".*\}`)
	foreign.WriteFile(t, path, lastNode.ReplaceAllString(string(recipe), ""), 0o600)

	var printed string
	rig.Eventually(t, Patience, func() error {
		status, failure := runTidal(t, c, "status")
		printed = lastNode.FindString(status)
		if printed == "" || failure == nil {
			return fmt.Errorf("the status succeeds, or has no line for the last node:\n%s", status)
		}
		return nil
	})
	foreign.WriteFile(t, path, lastNode.ReplaceAllString(string(recipe), printed), 0o600)
}

// restartOnRequest serves the restart command until the roll has ended, and returns the roll's error.
func restartOnRequest(c *foreign.Services, ended <-chan error) error {
	for {
		select {
		case err := <-ended:
			return err
		case <-time.After(100 * time.Millisecond):
		}

		for _, s := range c.All {
			request := filepath.Join(c.Dir, s.Host+".restart")
			if _, err := os.Stat(request); err != nil {
				continue
			}
			s.Stop()
			if err := s.Start(); err != nil {
				return err
			}
			if err := os.Remove(request); err != nil {
				return err
			}
		}
	}
}
