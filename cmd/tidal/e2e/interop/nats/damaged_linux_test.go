package nats_test

// These tests hold tidal's answers about NATS JetStream to the two rules of package damaged. A seed has two parts:
//
//   - "cluster-1" and so on damage clusters in which every stream and durable consumer has three replicas.
//   - "fragile" adds streams and consumers with fewer replicas, whose servers may stop only with the operator's consent.
//
// To repeat one case, give its seed, its part and its name:
//
//	TIDAL_TEST=release TIDAL_SEEDS=1 go test -v -run NewestNATS/1/cluster-1/healthy ./cmd/tidal/e2e/interop/nats
//	TIDAL_TEST=release TIDAL_SEEDS=1 go test -v -run NewestNATS/1/fragile/FILE2 ./cmd/tidal/e2e/interop/nats

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"strconv"
	"sync"
	"testing"

	"tidal/cmd/tidal/e2e/harness/foreign/damaged"
	"tidal/cmd/tidal/e2e/harness/rig"
	"tidal/cmd/tidal/e2e/tier"
)

func TestDamagedOldestNATSStopsOnlySafely(t *testing.T) {
	tier.SkipBelow(t, tier.Soak)
	t.Parallel()

	checkNATS(t, oldestNATS(t))
}

func TestDamagedNewestNATSStopsOnlySafely(t *testing.T) {
	tier.SkipBelow(t, tier.Release)
	t.Parallel()

	checkNATS(t, newestNATS(t))
}

// checkNATS runs the clusters of a seed side by side, because each spends most of its time waiting for elections.
func checkNATS(t *testing.T, version natsVersion) {
	t.Helper()
	hazards := natsHazards(version)

	for seed := range tier.Seeds(t, 1, 1, 4) {
		t.Run(strconv.FormatUint(seed, 10), func(t *testing.T) {
			var clusters sync.WaitGroup
			defer clusters.Wait()

			for index, drawn := range hazards.DrawClusters(seed) {
				clusters.Go(func() {
					t.Run(fmt.Sprintf("cluster-%d", index+1), func(t *testing.T) { hazards.CheckCluster(t, drawn) })
				})
			}

			t.Run("fragile", func(t *testing.T) { checkDrawnFragileStreams(t, version, seed) })
		})
	}
}

// The recipe of 0.6.0 does not look at streams. So it lets the server stop that has a stream's only copy in its memory.
func TestControlDetectsErasedStreamWithNATSRecipeOfRelease(t *testing.T) {
	tier.SkipBelow(t, tier.Soak)
	release := rig.Foreign(t, "tidal-0.6.0")
	rig.Foreign(t, "nats")
	t.Parallel()

	random := rand.New(rand.NewPCG(1, 0))
	layout := drawNATSLayoutOfSize(random, 3)
	layout.canaryFlag = "" // The release knows no such value.

	judge := newFragileJudge(t, newestNATS(t).start(t, layout), release)
	drawn := fragileCase{kinds: []natsStreamKind{onlyCopyInMemory}, check: (*fragileJudge).checkRollOfOneHolder}

	err := judge.checkFragileCase(t, drawn)
	if !errors.Is(err, damaged.ErrUnsafeStop) {
		t.Fatalf("the test has not detected an unsafe stop; its result is: %v", err)
	}

	t.Logf("detected: %v", err)
}
