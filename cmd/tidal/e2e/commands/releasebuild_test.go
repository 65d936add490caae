package commands_test

import (
	"bytes"
	"os"
	"testing"

	"tidal/cmd/tidal/e2e/harness"
	"tidal/cmd/tidal/e2e/harness/rig"
	"tidal/cmd/tidal/e2e/tier"
)

// A binary has the name of each function that was linked, and each text that some code uses.
func TestOnlyABuildForTestsHasDeliberateDefects(t *testing.T) {
	tier.SkipBelow(t, tier.Smoke)
	release, err := harness.Build("plain")
	if err != nil {
		t.Fatal(err)
	}

	for binary, wantsDefects := range map[string]bool{release: false, rig.Binary(t): true} {
		content, err := os.ReadFile(binary)
		if err != nil {
			t.Fatal(err)
		}

		for _, trace := range []string{"TIDAL_FAULTS: ", "a fault for the test", "tui.injectCrashOutsideEventLoop"} {
			if bytes.Contains(content, []byte(trace)) != wantsDefects {
				t.Errorf("%s has %q: %t, want %t", binary, trace, !wantsDefects, wantsDefects)
			}
		}
	}
}
