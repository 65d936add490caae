package tier

import (
	"cmp"
	"os"
	"slices"
	"testing"
	"time"

	"tidal/node/kit/defects"
)

// Tier is an amount of testing.
type Tier string

// The tiers, from the lowest to the highest. Each names the longest test that belongs into it.
const (
	Fast    Tier = "fast"    // `make test`, for which a person waits: five seconds
	Smoke   Tier = "smoke"   // .ci/run, which may run on a busy machine: one minute
	Release Tier = "release" // `make verify`: five minutes
	Soak    Tier = "soak"    // `make soak`: any length
)

// Variable is the environment variable that selects the tier.
const Variable = "TIDAL_TEST"

// The runner looks for these marks in the output of a test.
const (
	// TooLong begins the message of a test that leaves its work to a higher tier, and lacks nothing.
	TooLong = "too long for this run"
	// GrowsMark is the message of a test that would do more in a higher tier. Without it, a pass in the tier smoke
	// also counts for `make verify`, which would only repeat the same work.
	GrowsMark = "this test does more in a higher tier"
	// FigureMark begins a message that `make verify` prints also for a test that passes.
	FigureMark = "figure: "
)

// releaseMargin is the factor by which a time may miss its goal in a release check, which has one sample of it.
const releaseMargin = 5

// IsBelow reports whether t is a lower tier than other.
func (t Tier) IsBelow(other Tier) bool {
	return slices.Index(ascending(), t) < slices.Index(ascending(), other)
}

func ascending() []Tier { return []Tier{Fast, Smoke, Release, Soak} }

// current returns the selected tier. It fails the test if the variable names no tier.
func current(tb testing.TB) Tier {
	tb.Helper()
	selected := cmp.Or(Tier(os.Getenv(Variable)), Fast)
	if !slices.Contains(ascending(), selected) {
		tb.Fatalf("%s=%s: want one of %v", Variable, selected, ascending())
	}
	return selected
}

// SkipBelow skips the test unless the tier is at least lowest. For example, a test that takes two minutes begins with
// `tier.SkipBelow(t, tier.Release)`.
func SkipBelow(tb testing.TB, lowest Tier) {
	tb.Helper()
	if current(tb).IsBelow(lowest) {
		tb.Skipf("%s: set %s=%s", TooLong, Variable, lowest)
	}
}

// SkipWithoutFaults skips a control test in a build that lacks the deliberate defects. The targets of make have them.
func SkipWithoutFaults(tb testing.TB) {
	tb.Helper()
	if !defects.Enabled {
		tb.Skip("this test needs a deliberate defect: pass -tags faults")
	}
}

// Pick returns the value for the current tier. The tier fast has the sizes of the tier smoke.
func Pick[T any](tb testing.TB, smoke, release, soak T) T {
	tb.Helper()
	switch current(tb) {
	case Release:
		return release
	case Soak:
		return soak
	default:
		tb.Log(GrowsMark)
		return smoke
	}
}

// Is reports whether a tier is the current tier. The tier fast counts as the tier smoke.
func Is(tb testing.TB, tier Tier) bool {
	tb.Helper()
	return Pick(tb, Smoke, Release, Soak) == tier
}

// Figuref prints a measurement.
func Figuref(tb testing.TB, format string, args ...any) {
	tb.Helper()
	tb.Logf(FigureMark+format, args...)
}

// Goal prints a time of the wall clock beside its goal. The soak tier fails above the goal, and the release tier far
// above it. The smoke tier never fails, because the machine may be busy.
func Goal(tb testing.TB, what string, took, goal time.Duration) {
	tb.Helper()
	Figuref(tb, "%s: %v (goal: %v)", what, took.Round(time.Microsecond), goal)
	if limit := Pick(tb, took, releaseMargin*goal, goal); took > limit {
		tb.Errorf("%s: want at most %v", what, limit)
	}
}
