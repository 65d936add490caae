package remote_test

import (
	"errors"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"testing"
	"time"

	"tidal/roll/remote"
)

// stderr appears in the error of a command, and not in its answer.
func TestStderrIsNotPartOfCommandAnswer(t *testing.T) {
	const warns = "echo 'a host was added' >&2; echo 42; "
	for end, fails := range map[string]bool{"exit 0": false, "exit 3": true} {
		out, err := remote.Process{Argv: []string{"/bin/sh", "-c", warns + end}, Limit: 10 * time.Second}.Run(t.Context())
		if out != "42\n" || (err != nil) != fails {
			t.Errorf("%s: %q, %v", end, out, err)
		}
		failed, ok := errors.AsType[*remote.CommandError](err)
		if ok != fails || (ok && (!strings.Contains(failed.Output, "a host was added") || !strings.Contains(failed.Output, "42"))) {
			t.Errorf("%s: %v", end, err)
		}
	}
}

// A timeout kills a command with its children, and keeps its last output.
func TestTimeoutKillsCommandWithItsChildren(t *testing.T) {
	pid := filepath.Join(t.TempDir(), "pid")
	const script = `trap '' TERM; sleep 600 & yes | head -c 200000; echo; echo here; echo $! > "$OUT"; wait; sleep 600`
	began, limit := time.Now(), 300*time.Millisecond
	err := remote.Shell(t.Context(), limit, script, "OUT="+pid)
	for !hasBeenWritten(pid) && limit < 10*time.Second { // on a busy machine, the timeout may come before the script's wait
		limit *= 2
		err = remote.Shell(t.Context(), limit, script, "OUT="+pid)
	}
	failed, ok := errors.AsType[*remote.CommandError](err)
	if !ok || failed.Exit() != "it did not end within "+limit.String()+": here" || time.Since(began) > 2*time.Minute {
		t.Errorf("%v after %v", err, time.Since(began))
	}
	b, readErr := os.ReadFile(pid)
	child, numberErr := strconv.Atoi(strings.TrimSpace(string(b)))
	if readErr != nil || numberErr != nil {
		t.Fatal(readErr, numberErr)
	}
	for until := time.Now().Add(10 * time.Second); ; {
		stat, statErr := os.ReadFile(filepath.Join("/proc", strconv.Itoa(child), "stat"))
		if statErr != nil || strings.Contains(string(stat), ") Z ") { // ended, and perhaps waited for by nobody
			break
		}
		if time.Now().After(until) {
			t.Fatal("what it started runs still")
		}
		<-time.After(10 * time.Millisecond)
	}
}

func hasBeenWritten(path string) bool {
	_, err := os.Stat(path)
	return err == nil
}
