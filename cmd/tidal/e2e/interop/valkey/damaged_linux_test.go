package valkey_test

// These tests hold tidal's answers about a damaged Valkey Cluster to the two rules of package damaged.

import (
	"errors"
	"fmt"
	"strconv"
	"sync"
	"testing"

	"tidal/cmd/tidal/e2e/harness/foreign/damaged"
	"tidal/cmd/tidal/e2e/harness/rig"
	"tidal/cmd/tidal/e2e/tier"
)

func TestDamagedOldestValkeyStopsOnlySafely(t *testing.T) {
	tier.SkipBelow(t, tier.Soak)
	t.Parallel()

	checkDrawnValkeyClusters(t, oldestValkey(t))
}

func TestDamagedNewestValkeyStopsOnlySafely(t *testing.T) {
	tier.SkipBelow(t, tier.Release)
	t.Parallel()

	checkDrawnValkeyClusters(t, newestValkey(t))
}

// checkDrawnValkeyClusters is like checkDrawnClusters, but runs the clusters of a seed side by side. They mostly wait,
// so they share one place among the parallel tests.
func checkDrawnValkeyClusters(t *testing.T, program string) {
	t.Helper()
	hazards := valkeyHazards(program)

	for seed := range tier.Seeds(t, 1, 1, 4) {
		t.Run(strconv.FormatUint(seed, 10), func(t *testing.T) {
			var clusters sync.WaitGroup
			for index, drawn := range hazards.DrawClusters(seed) {
				clusters.Go(func() {
					t.Run(fmt.Sprintf("cluster-%d", index+1), func(t *testing.T) { hazards.CheckCluster(t, drawn) })
				})
			}
			clusters.Wait()
		})
	}
}

// The recipe of 0.6.0 does not know min-replicas-to-write. So it lets a node stop without which the shard takes no write.
func TestControlDetectsRefusedWritesWithValkeyRecipeOfRelease(t *testing.T) {
	tier.SkipBelow(t, tier.Soak)
	release := rig.Foreign(t, "tidal-0.6.0")
	rig.Foreign(t, "valkey-cli")
	t.Parallel()

	hazards := valkeyHazards(newestValkey(t))
	layout := valkeyLayout{persistence: noPersistence}
	drawn := damaged.Case{DamageName: "writes-need-all-replicas", IsUnderWrites: true, PrefersDangerousNode: true}

	damaged.CheckControl(t, hazards, layout, drawn, release)
}

// The recipe of 0.6.0 takes a primary at maxclients for a node that is down, and restarts it without a failover. The
// primary returns empty, and its replica copies that.
func TestControlDetectsLostKeysWithValkeyRecipeOfRelease(t *testing.T) {
	tier.SkipBelow(t, tier.Soak)
	release := rig.Foreign(t, "tidal-0.6.0")
	rig.Foreign(t, "valkey-cli")
	t.Parallel()

	cluster := startDamageableValkey(t, newestValkey(t), valkeyLayout{persistence: noPersistence})
	cluster.operator.RecipeBinary = release

	primary := cluster.shards[0][0]
	cluster.refuseNewClients(t, primary)

	cluster.operator.WriteRecipe(t)

	err := cluster.checkRollIsRefusedForSilence(t, "--only", primary.ID)
	if !errors.Is(err, damaged.ErrUnsafeStop) {
		t.Fatalf("the test has not detected an unsafe stop; its result is: %v", err)
	}

	t.Logf("detected: %v", err)
}
