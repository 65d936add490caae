package patroni_test

import (
	"testing"

	"tidal/cmd/tidal/e2e/harness/foreign"
	"tidal/cmd/tidal/e2e/harness/foreign/damaged"
	"tidal/cmd/tidal/e2e/harness/rig"
	"tidal/cmd/tidal/e2e/tier"
)

// The server's default lets commits skip their standbys. Clients that ask for them hang all the same while the only
// standby is away, and so must the canary.
func TestCanaryOfPatroniWaitsForSynchronousStandbys(t *testing.T) {
	tier.SkipBelow(t, tier.Release)
	t.Parallel()

	cluster := oldestPatroni(t).start(t, patroniLayout{replication: strictReplication, thirdNode: noThirdNode})
	damaged.AwaitServers(t, cluster.CheckHealth)
	primary := cluster.awaitPrimary(t)
	for _, statement := range []string{"alter system set synchronous_commit = local", "select pg_reload_conf()"} {
		damaged.AwaitServers(t, func() error { return cluster.execute(primary, statement) })
	}

	const canaryWaits = "exists (select from pg_stat_activity where application_name = 'tidal' and wait_event = 'SyncRep')"
	cluster.setup.Supervisor.CheckWhileStopped(func() error {
		return damaged.PollSlowly(damaged.OutageLimit, func() error { return cluster.checkCondition(primary, canaryWaits) })
	})

	operator := &damaged.Operator{Setup: cluster.setup, RecipeBinary: rig.Binary(t)}
	operator.WriteRecipe(t)
	rollStandby := []string{"roll", "--yes", "--settle", "1s", "--only", cluster.All[1].ID}
	if refused := operator.Run(t, rig.Binary(t), rollStandby...); refused.ExitCode != foreign.ExitOfRefusedRoll {
		t.Fatalf("without --allow-unavailable: %s", refused)
	}

	accepted := operator.Run(t, rig.Binary(t), append(rollStandby, "--allow-unavailable")...)
	restarts := cluster.setup.Supervisor.TakeRestarts()
	if accepted.ExitCode != foreign.ExitOfDoneRoll || len(restarts) != 1 {
		t.Fatalf("with --allow-unavailable, there were %d restarts: %s", len(restarts), accepted)
	}
	if err := restarts[0].WhileStoppedErr; err != nil {
		t.Errorf("the canary has not waited for the standby: %v", err)
	}
}
