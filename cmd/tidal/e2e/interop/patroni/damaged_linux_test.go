package patroni_test

import (
	"testing"

	"tidal/cmd/tidal/e2e/harness/foreign/damaged"
	"tidal/cmd/tidal/e2e/harness/rig"
	"tidal/cmd/tidal/e2e/tier"
)

func TestDamagedOldestPatroniStopsOnlySafely(t *testing.T) {
	tier.SkipBelow(t, tier.Soak)
	t.Parallel()

	damaged.CheckDrawnClusters(t, patroniHazards(oldestPatroni(t)))
}

func TestDamagedNewestPatroniStopsOnlySafely(t *testing.T) {
	tier.SkipBelow(t, tier.Release)
	t.Parallel()

	damaged.CheckDrawnClusters(t, patroniHazards(newestPatroni(t)))
}

// The recipe of 0.6.0 counts a replica that cannot reconnect as healthy. So it switches over to that replica, which
// lacks the latest rows.
func TestControlDetectsLostRowsWithPatroniRecipeOfRelease(t *testing.T) {
	tier.SkipBelow(t, tier.Soak)
	release := rig.Foreign(t, "tidal-0.6.0")
	rig.Need(t, "psql")
	t.Parallel()

	hazards := patroniHazards(oldestPatroni(t))
	layout := patroniLayout{replication: asynchronousReplication, thirdNode: noThirdNode}
	drawn := damaged.Case{DamageName: "password-expired-and-disconnected", PrefersDangerousNode: true}

	damaged.CheckControl(t, hazards, layout, drawn, release)
}

// Release 0.7.0 asks only whether a replica streams. So it drops an application's rule of pg_hba.conf from all nodes.
func TestControlDetectsLatentDamageOfPatroniWithRollOfRelease(t *testing.T) {
	tier.SkipBelow(t, tier.Soak)
	release := rig.Foreign(t, "tidal-0.7.0")
	t.Parallel()

	layout := patroniLayout{replication: asynchronousReplication, thirdNode: noThirdNode}
	damaged.CheckLatentControl(t, patroniHazards(oldestPatroni(t)), layout, "host-rule-never-saved", release)
}
