package tier

import (
	"os"
	"testing"
	"time"
)

// Tier is an amount of testing.
type Tier string

// The tiers.
const (
	Fast    Tier = "fast"    // make test: the smoke tier without its slow tests
	Smoke   Tier = "smoke"   // .ci/run and a plain go test: short scenarios, which pass on a busy machine
	Release Tier = "release" // make verify: every scenario, with few repetitions
	Soak    Tier = "soak"    // make soak: every scenario at its full size
)

const (
	// Variable is the environment variable that selects the tier.
	Variable = "TIDAL_TEST"
	// TooLong begins the message of a test that leaves its work to a longer run, and lacks nothing.
	TooLong = "too long for this run"
	// FigureMark begins a message that `make verify` prints also for a test that passes.
	FigureMark = "figure: "

	// releaseMargin is the factor by which a time may miss its goal in a release check, which has one sample of it.
	releaseMargin = 5
)

// Pick returns the value for the current tier. The fast tier has the sizes of the smoke tier.
// It fails the test if the variable names no tier.
func Pick[T any](tb testing.TB, smoke, release, soak T) T {
	tb.Helper()
	switch name := os.Getenv(Variable); Tier(name) {
	case "", Fast, Smoke:
	case Release:
		return release
	case Soak:
		return soak
	default:
		tb.Fatalf("%s=%s: want %s, %s, %s or %s", Variable, name, Fast, Smoke, Release, Soak)
	}
	return smoke
}

// Is reports whether a tier is the current tier. The fast tier counts as the smoke tier.
func Is(tb testing.TB, tier Tier) bool {
	tb.Helper()
	return Pick(tb, Smoke, Release, Soak) == tier
}

// Slow leaves the test out of `make test`, which a person waits for. CI still runs it for each
// change. Use it for a test that takes more than about five seconds.
func Slow(tb testing.TB) {
	tb.Helper()
	if Tier(os.Getenv(Variable)) == Fast {
		tb.Skipf("%s: set %s=%s", TooLong, Variable, Smoke)
	}
}

// Long skips the test in the smoke tier.
func Long(tb testing.TB) {
	tb.Helper()
	if Is(tb, Smoke) {
		tb.Skipf("%s: set %s=%s", TooLong, Variable, Release)
	}
}

// PickLong skips the test in the smoke tier, and otherwise returns the value for the current tier.
func PickLong[T any](tb testing.TB, release, soak T) T {
	tb.Helper()
	Long(tb)
	return Pick(tb, release, release, soak)
}

// Bulky skips the test under -short, which `make quick` and the runs under the race detector use.
func Bulky(tb testing.TB) {
	tb.Helper()
	if testing.Short() {
		tb.Skipf("%s: leave out -short", TooLong)
	}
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
