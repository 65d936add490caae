package commands_test

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"tidal/cmd/tidal/e2e/harness"
	"tidal/cmd/tidal/e2e/harness/rig"
	"tidal/cmd/tidal/e2e/tier"
)

// demoRun is a run of the script behind `make demo`.
type demoRun struct {
	*rig.Background

	dir string
}

// startDemo starts the demo in a process group of its own, as a terminal does, and waits for its roll.
func startDemo(t *testing.T) demoRun {
	t.Helper()
	dir := filepath.Join(t.TempDir(), "demo")
	cmd := exec.Command("../../../../.ci/demo", rig.Binary(t), dir)
	cmd.Env = append(harness.Environment(), "TIDAL_CLUSTER=of-the-user", "TIDAL_CLUSTER_NAME=of-the-user")
	cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true, Pdeathsig: syscall.SIGTERM}
	demo := demoRun{Background: rig.StartBackground(t, cmd), dir: dir}
	t.Cleanup(func() {
		if err := syscall.Kill(-cmd.Process.Pid, syscall.SIGKILL); err == nil {
			t.Error("the demo has left processes")
		}
		if _, err := os.Stat(dir); err == nil {
			t.Error("the demo has left its folder")
		}
	})
	demo.Prints(t, "$ tidal roll")
	return demo
}

// tidal runs a command against the demo's cluster, in which TABLE stands for the writers' first table.
func (d demoRun) tidal(t *testing.T, line string) {
	t.Helper()
	script := `export TIDAL_CONFIG=$(echo "$1"/*/contexts.toml)
table=$("$0" tables list | grep -o 'bench-[a-z0-9]*-0')
"$0" ` + strings.ReplaceAll(line, "TABLE", "$table")
	cmd := exec.Command("sh", "-ec", script, rig.Binary(t), d.dir)
	cmd.Env = harness.Environment()
	if out, err := cmd.CombinedOutput(); err != nil {
		t.Fatalf("tidal %s: %v\n%s", line, err, out)
	}
}

func TestDemoFailsIfARowIsLost(t *testing.T) {
	tier.Long(t)
	demo := startDemo(t)
	demo.tidal(t, "rows remove TABLE k00000000")
	demo.Exits(t, 1)
	demo.Prints(t, "writes failed, and 1 of")
}

func TestDemoFailsIfAWriteIsRefused(t *testing.T) {
	tier.Long(t)
	demo := startDemo(t)
	demo.tidal(t, "tables read-only TABLE on")
	demo.Exits(t, 1)
	demo.Prints(t, "writes failed, and 0 of")
}

func TestDemoCleansUpAfterCtrlC(t *testing.T) {
	tier.Long(t)
	demo := startDemo(t)
	demo.Prints(t, "roll 1")
	if err := syscall.Kill(-demo.Cmd.Process.Pid, syscall.SIGINT); err != nil {
		t.Fatal(err)
	}
	demo.Exits(t, 130)
}
