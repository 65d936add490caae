package interop_test

// These tests hold tidal's answers about a damaged Valkey Cluster to the two rules of damaged_linux_test.go.

import (
	"errors"
	"testing"

	"tidal/cmd/tidal/e2e/harness/rig"
	"tidal/cmd/tidal/e2e/tier"
)

func TestDamagedOldestValkeyStopsOnlySafely(t *testing.T) {
	tier.SkipBelow(t, tier.Release)
	t.Parallel()

	checkDrawnClusters(t, valkeyHazards(oldestValkey(t)))
}

func TestDamagedNewestValkeyStopsOnlySafely(t *testing.T) {
	tier.SkipBelow(t, tier.Release)
	t.Parallel()

	checkDrawnClusters(t, valkeyHazards(newestValkey(t)))
}

// The recipe of 0.6.0 does not know min-replicas-to-write. So it lets a node stop without which the shard takes no write.
func TestControlDetectsRefusedWritesWithValkeyRecipeOfRelease(t *testing.T) {
	release := rig.Foreign(t, "tidal-0.6.0")
	rig.Foreign(t, "valkey-cli")
	t.Parallel()

	hazards := valkeyHazards(newestValkey(t))
	layout := valkeyLayout{persistence: noPersistence}
	drawn := drawnCase{damageName: "writes-need-all-replicas", isUnderWrites: true, prefersDangerousNode: true}

	checkControl(t, hazards, layout, drawn, release)
}

// The recipe of 0.6.0 takes a primary at maxclients for a node that is down, and restarts it without a failover. The
// primary returns empty, and its replica copies that.
func TestControlDetectsLostKeysWithValkeyRecipeOfRelease(t *testing.T) {
	release := rig.Foreign(t, "tidal-0.6.0")
	rig.Foreign(t, "valkey-cli")
	t.Parallel()

	cluster := startDamageableValkey(t, newestValkey(t), valkeyLayout{persistence: noPersistence})
	cluster.operator.recipeBinary = release

	primary := cluster.shards[0][0]
	cluster.refuseNewClients(t, primary)

	err := cluster.checkSilentPrimaryIsRefused(t, primary)
	if !errors.Is(err, errUnsafeStop) {
		t.Fatalf("the test has not detected an unsafe stop; its result is: %v", err)
	}

	t.Logf("detected: %v", err)
}
