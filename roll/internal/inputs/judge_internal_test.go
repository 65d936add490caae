package inputs

import (
	"testing"

	"tidal/roll/internal/machine"
)

// Without the machine's key, whoever reads the memory could try passwords against it.
func TestDigestDependsOnTheKeyOfItsMachine(t *testing.T) {
	digestOn := func(identity string) string {
		seen := sighting{Inputs: machine.Inputs{Identity: identity}}
		return seen.digest("hunter2")
	}
	if digestOn("first") == digestOn("second") {
		t.Error("two machines have the same digest of a password")
	}
}
