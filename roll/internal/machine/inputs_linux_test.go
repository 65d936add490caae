package machine_test

import (
	"crypto/sha256"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"tidal/roll/internal/machine"
	"tidal/roll/remote"
)

func TestInputsDescribeTheProcessAndKeepKeysOnTheMachine(t *testing.T) {
	dir := t.TempDir()
	key := filepath.Join(dir, "it's a.key")
	config := filepath.Join(dir, "db.conf")
	sumOfKey := fmt.Sprintf("%x", sha256.Sum256([]byte("secret")))
	for file, text := range map[string]string{key: "secret", config: "a = 1\n\n", dir + "/.tidal/known/it's a.key": sumOfKey + "  -\n"} {
		if err := errors.Join(os.MkdirAll(filepath.Dir(file), 0o700), os.WriteFile(file, []byte(text), 0o600)); err != nil {
			t.Fatal(err)
		}
	}

	m := realProcessInUnit(t, os.Getpid(), dir+"/missing.env")
	read, err := m.ReadInputs(t.Context(), machine.InputRequest{Unit: "db", Sums: []string{key}, Patterns: []string{dir + "/*.conf"}})
	if err != nil {
		t.Fatal(err)
	}

	if file := read.Files[key]; file.Sum != sumOfKey || file.HasText || !file.IsOfDelivery {
		t.Errorf("the key is %+v", file)
	}
	if file := read.Files[config]; file.Text != "a = 1\n\n" || file.IsOfDelivery || file.IsOfPackage || file.Changed.Before(read.Process.Started.Add(-time.Second)) {
		t.Errorf("the file is %+v, and the start was at %v", file, read.Process.Started)
	}
	if !slices.Equal(read.Process.Arguments, os.Args) || !slices.Equal(read.Process.EnvironmentFiles, []string{dir + "/missing.env"}) {
		t.Errorf("the process has the arguments %q and the files %q", read.Process.Arguments, read.Process.EnvironmentFiles)
	}

	if _, err = realProcessInUnit(t, 0, "").ReadInputs(t.Context(), machine.InputRequest{Unit: "db"}); !errors.Is(err, machine.ErrUnitDoesNotRun) {
		t.Errorf("a unit without a process gives %v", err)
	}
}

// realProcessInUnit returns a machine whose scripts see the real /proc.
func realProcessInUnit(t *testing.T, pid int, environmentFile string) machine.Machine {
	t.Helper()
	shell := fakeShell{dir: t.TempDir()}
	shell.write(t, "ssh", "#!/bin/sh\n"+`echo Welcome; exec sh -c "$*"`)
	shell.write(t, "sudo", "#!/bin/sh\n"+`shift; exec "$@"`)
	shell.write(t, "systemctl", fmt.Sprintf("#!/bin/sh\necho LoadState=loaded; echo MainPID=%d; echo 'EnvironmentFiles=%s (ignore_errors=yes)'", pid, environmentFile))

	return machine.OfRecipe(machine.LocalShell{
		Placeholders: func(command string) (string, error) { return command, nil },
		Process:      remote.Process{Env: []string{"PATH=" + shell.dir + ":" + os.Getenv("PATH")}},
		Summarize:    func(failed *remote.CommandError) string { return failed.Exit() },
	}, "ssh", "db")
}
