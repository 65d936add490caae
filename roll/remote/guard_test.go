//go:build unix

package remote_test

import (
	"context"
	"io"
	"os"
	"path/filepath"
	"testing"
	"time"

	"tidal/roll/remote"
)

func TestOnlyCommandsThatMayStopANodeAreGuarded(t *testing.T) {
	ctx := remote.WithGuard(t.Context(), func(command remote.Process) (remote.Process, error) {
		command.Argv = []string{"echo", "guarded"}
		return command, nil
	})

	for mayStopNode, want := range map[bool]string{true: "guarded\n", false: "plain\n"} {
		got, err := remote.Process{Argv: []string{"echo", "plain"}, Limit: time.Minute, MayStopNode: mayStopNode}.Run(ctx)
		if got != want || err != nil {
			t.Errorf("with MayStopNode %t, the output is %q, %v", mayStopNode, got, err)
		}
	}
}

func TestGuardedCommandOutlivesTheReaderOfItsOutput(t *testing.T) {
	reader, output := io.Pipe()
	_ = reader.CloseWithError(context.Canceled)

	// The output is larger than a pipe, so the command notices if nobody reads it.
	started := filepath.Join(t.TempDir(), "started")
	restart := []string{"/bin/sh", "-c", `head -c 1000000 /dev/zero && touch "$0"; exit 3`, started}
	exitCode, err := remote.RunAsGuard(restart, time.Hour, nil, output, output)

	if _, missing := os.Stat(started); exitCode != 3 || err != nil || missing != nil {
		t.Errorf("the command ends with %d, %v; its last step: %v", exitCode, err, missing)
	}
}
