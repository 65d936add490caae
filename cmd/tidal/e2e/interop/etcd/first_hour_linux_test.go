package etcd_test

// This test runs the example with which a newcomer tries tidal on etcd.

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"tidal/cmd/tidal/e2e/harness"
	"tidal/cmd/tidal/e2e/harness/rig"
	"tidal/cmd/tidal/e2e/tier"
)

func TestExampleRollsThreeMembersOfEtcdUnderLoad(t *testing.T) {
	tier.SkipBelow(t, tier.Release)
	rig.Need(t, "curl", "ps")

	programs := t.TempDir()
	for name, path := range map[string]string{"tidal": rig.Binary(t), "etcd": rig.Foreign(t, "etcd")} {
		if err := os.Symlink(path, filepath.Join(programs, name)); err != nil {
			t.Fatal(err)
		}
	}

	leftovers := t.TempDir()
	demo := exec.CommandContext(t.Context(), "../../../../../examples/etcd/demo")
	demo.Env = []string{"PATH=" + programs + ":" + os.Getenv("PATH"), "TMPDIR=" + leftovers, "TIDAL_CLUSTER=absent"}
	demo.SysProcAttr = harness.DieWithParent()

	output, err := demo.CombinedOutput()
	if err != nil {
		t.Fatalf("%v:\n%s", err, output)
	}

	for _, want := range []string{"3 of 3 nodes serve", "roll 1 is done", "The client has sent"} {
		if !strings.Contains(string(output), want) {
			t.Errorf("the output lacks %q:\n%s", want, output)
		}
	}
	if strings.Contains(string(output), "has sent 0 writes") {
		t.Errorf("no client has written:\n%s", output)
	}
	if left, _ := os.ReadDir(leftovers); len(left) > 0 {
		t.Errorf("the demo has left %s behind", left[0].Name())
	}
}
