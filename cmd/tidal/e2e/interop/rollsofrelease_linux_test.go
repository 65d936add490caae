package interop_test

import (
	"math"
	"testing"

	"tidal/cmd/tidal/e2e/harness/foreign/site"
	"tidal/cmd/tidal/e2e/harness/rig"
	"tidal/cmd/tidal/e2e/tier"
)

// Release 0.6.0 and this build roll the same cluster in turns, each with its own recipe. The systems run side by side,
// because a roll mostly waits. Valkey is left to TestProfileRollsValkey, which allows no failed request at all.
func TestRollsFailNoMoreRequestsThanThoseOfTheRelease(t *testing.T) { //nolint:tparallel // Other tests would disturb the figures.
	tier.SkipBelow(t, tier.Soak)

	for profile, system := range map[string]struct {
		start  func(t *testing.T) *site.Cluster
		rounds int
	}{
		"etcd":    {site.StartEtcd, 12},
		"nats":    {site.StartNATS, 6},
		"patroni": {site.StartPatroni, 4},
	} {
		t.Run(profile, func(t *testing.T) {
			t.Parallel()
			c := system.start(t)

			var ofRelease, ofBuild []int
			for range system.rounds {
				ofRelease = append(ofRelease, c.FailuresInRollOf(t, rig.Foreign(t, "tidal-0.6.0"), profile))
				ofBuild = append(ofBuild, c.FailuresInRollOf(t, rig.Binary(t), profile))
			}

			tier.Figuref(t, "%s: the failed requests are %v with release 0.6.0, and %v with this build", profile, ofRelease, ofBuild)
			if isClearlyHigher(ofBuild, ofRelease) {
				t.Error("this build fails more requests than chance explains")
			}
		})
	}
}

// isClearlyHigher reports whether the mean of the paired differences exceeds three times its standard error.
func isClearlyHigher(counts, baseline []int) bool {
	rounds := float64(len(counts))

	var sum, sumOfSquares float64
	for round := range counts {
		difference := float64(counts[round] - baseline[round])
		sum += difference
		sumOfSquares += difference * difference
	}

	mean := sum / rounds
	variance := (sumOfSquares - sum*mean) / (rounds - 1)
	return mean > 3*math.Sqrt(variance/rounds)
}
