package etcd_test

import (
	"testing"

	"tidal/cmd/tidal/e2e/harness/foreign/damaged"
	"tidal/cmd/tidal/e2e/harness/rig"
	"tidal/cmd/tidal/e2e/tier"
)

func TestDamagedOldestEtcdStopsOnlySafely(t *testing.T) {
	tier.SkipBelow(t, tier.Soak)
	t.Parallel()

	damaged.CheckDrawnClusters(t, etcdHazards(oldestEtcd(t)))
}

func TestDamagedNewestEtcdStopsOnlySafely(t *testing.T) {
	tier.SkipBelow(t, tier.Release)
	t.Parallel()

	damaged.CheckDrawnClusters(t, etcdHazards(newestEtcd(t)))
}

// The recipe of 0.6.0 counts a member that has become a cluster of its own as healthy. So it lets one of the two real
// members stop, which takes their quorum.
func TestControlDetectsLostQuorumWithEtcdRecipeOfRelease(t *testing.T) {
	tier.SkipBelow(t, tier.Soak)
	release := rig.Foreign(t, "tidal-0.6.0")
	rig.Foreign(t, "etcdctl")
	t.Parallel()

	hazards := etcdHazards(newestEtcd(t))
	layout := etcdLayout{voterCount: 3}
	drawn := damaged.Case{DamageName: "member-wiped", IsUnderWrites: true, PrefersDangerousNode: true}

	damaged.CheckControl(t, hazards, layout, drawn, release)
}

// Release 0.7.0 asks only whether a member is healthy. So it restarts all members with a quota that nobody has intended.
func TestControlDetectsLatentDamageOfEtcdWithRollOfRelease(t *testing.T) {
	tier.SkipBelow(t, tier.Soak)
	release := rig.Foreign(t, "tidal-0.7.0")
	t.Parallel()

	damaged.CheckLatentControl(t, etcdHazards(newestEtcd(t)), etcdLayout{voterCount: 3}, "quota-lowered-at-next-start", release)
}
