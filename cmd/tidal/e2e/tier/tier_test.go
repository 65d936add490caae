package tier_test

import (
	"testing"
	"time"

	"tidal/cmd/tidal/e2e/tier"
)

// verdict notes what a test is told, and ends nothing.
type verdict struct {
	testing.TB

	failed, skipped bool
}

func (v *verdict) Logf(string, ...any)   {}
func (v *verdict) Errorf(string, ...any) { v.failed = true }
func (v *verdict) Fatalf(string, ...any) { v.failed = true }
func (v *verdict) Skipf(string, ...any)  { v.skipped = true }

func TestVariableSelectsTheSize(t *testing.T) {
	for name, want := range map[string]int{"": 1, "fast": 1, "smoke": 1, "release": 2, "soak": 3} {
		t.Setenv(tier.Variable, name)
		v := &verdict{TB: t}
		if got := tier.Pick(v, 1, 2, 3); got != want || v.failed {
			t.Errorf("%q picks %d; failed: %t", name, got, v.failed)
		}
		if got := tier.PickLong(v, 2, 3); v.skipped != (want == 1) || (!v.skipped && got != want) {
			t.Errorf("%q picks %d for a long test; skipped: %t", name, got, v.skipped)
		}
	}
}

func TestSlowTestIsSkippedOnlyInTheFastTier(t *testing.T) {
	for _, name := range []string{"", "fast", "smoke", "release", "soak"} {
		t.Setenv(tier.Variable, name)
		v := &verdict{TB: t}
		tier.Slow(v)
		if v.skipped != (name == "fast") {
			t.Errorf("in the tier %q, a slow test is skipped: %t", name, v.skipped)
		}
	}
}

func TestMisspelledTierFailsTheTest(t *testing.T) {
	t.Setenv(tier.Variable, "releases")
	v := &verdict{TB: t}
	tier.Long(v)
	if !v.failed {
		t.Error("it was accepted")
	}
}

func TestHigherTiersHoldATimeCloserToItsGoal(t *testing.T) {
	for _, tc := range []struct {
		tier  tier.Tier
		took  time.Duration
		fails bool
	}{
		{tier.Smoke, time.Hour, false},
		{tier.Release, 5 * time.Second, false},
		{tier.Release, 5*time.Second + 1, true},
		{tier.Soak, time.Second, false},
		{tier.Soak, time.Second + 1, true},
	} {
		t.Setenv(tier.Variable, string(tc.tier))
		v := &verdict{TB: t}
		tier.Goal(v, "a wait", tc.took, time.Second)
		if v.failed != tc.fails {
			t.Errorf("%+v: failed: %t", tc, v.failed)
		}
	}
}

func TestBulkyTestIsSkippedOnlyUnderShort(t *testing.T) {
	v := &verdict{TB: t}
	tier.Bulky(v)
	if v.skipped != testing.Short() {
		t.Errorf("skipped: %t; -short: %t", v.skipped, testing.Short())
	}
}
