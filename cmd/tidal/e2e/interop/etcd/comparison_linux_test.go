package etcd_test

import (
	"testing"

	"tidal/cmd/tidal/e2e/harness/foreign/site"
	"tidal/cmd/tidal/e2e/harness/rig"
)

func TestRollOfEtcdComparesFlagsLoginsAndStorage(t *testing.T) {
	c := site.StartEtcd(t)
	c.DescribeWithLogin(t, "etcd", "--set", "client_user=shop")
	c.CheckBusyRollCompares(t, "flags", "trusted authorities", "file systems of its folders")

	c.AddAtNextStart("--snapshot-count=500")
	c.CheckRollPausesAtFirstNode(t, "snapshot-count (added)", "--change snapshot-count")
	c.CheckNewRollNeedsChange(t, "snapshot-count")
}

func TestMinorUpgradeOfEtcdPausesForNoSetting(t *testing.T) {
	c := site.StartEtcdProgram(t, rig.Foreign(t, "etcd-3.6"))
	c.DescribeWithLogin(t, "etcd", "--set", "client_user=shop")

	c.CheckBusyUpgradeCompares(t, rig.Foreign(t, "etcd"), "flags")
}
