package drain

import (
	"testing"

	"tidal/roll/checks"
)

// A claim that is kept during a lasting fault leaves the node drained, and keeps all other drains out.
func TestSafeDrainGivesUpItsClaimOnlyForALastingObstacle(t *testing.T) {
	for check, want := range map[string]bool{
		"budget":       true,
		"links":        true,
		"crashes":      true,
		"owners":       false,
		"table-quorum": false,
	} {
		got := outlastsHandOver(checks.Check{Name: check, Level: checks.Block})
		if got != want {
			t.Errorf("the check %s ends the claim: %t, want %t", check, got, want)
		}
	}
}
