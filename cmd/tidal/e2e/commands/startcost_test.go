package commands_test

import (
	"os"
	"os/exec"
	"regexp"
	"strconv"
	"testing"

	"tidal/cmd/tidal/e2e/harness/rig"
	"tidal/cmd/tidal/e2e/tier"
)

// TestStartIsCheap limits the work of package initializers, such as those of the libraries for certificates, S3 and jq,
// since scripts call the command in loops. It counts allocations, which do not depend on the machine.
func TestStartIsCheap(t *testing.T) {
	tier.SkipBelow(t, tier.Smoke)
	const most = 15_150
	cmd := exec.CommandContext(t.Context(), rig.Binary(t), "certs", "--help")
	cmd.Env = append(os.Environ(), "GODEBUG=inittrace=1")
	out, err := cmd.CombinedOutput()
	if err != nil {
		t.Fatalf("%v\n%s", err, out)
	}
	allocations := 0
	for _, m := range regexp.MustCompile(`(?m)^init .* (\d+) allocs$`).FindAllSubmatch(out, -1) {
		n, _ := strconv.Atoi(string(m[1]))
		allocations += n
	}
	if allocations == 0 || allocations > most {
		t.Errorf("the initializers allocate %d times, want 1 to %d:\n%s", allocations, most, out)
	}
}
