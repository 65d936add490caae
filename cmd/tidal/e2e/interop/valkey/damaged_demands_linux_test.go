package valkey_test

// This file has what tidal promises for Valkey beyond the two rules: which stops it refuses, and what permits them.

import (
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"tidal/cmd/tidal/e2e/harness/foreign"
	"tidal/cmd/tidal/e2e/harness/foreign/damaged"
	"tidal/cmd/tidal/e2e/harness/rig"
)

const (
	// valkeyFailoverLimit is a little more than the time after which Valkey gives up a failover by hand.
	valkeyFailoverLimit = 6 * time.Second

	// hopelessStall is the value of --stall for a node that tidal will never see again.
	hopelessStall = 3 * time.Second
)

// valkeyFailover is a way to fail over by hand.
type valkeyFailover int

const (
	// cleanFailover waits for the last writes of the primary, which must therefore run.
	cleanFailover valkeyFailover = iota
	forcedFailover
)

// writeOwnLedger gives each shard something to lose, and connects the test's client to each primary.
func (v *damageableValkey) writeOwnLedger(t *testing.T) {
	t.Helper()
	damaged.AwaitServers(t, v.ownLedger.Write)
}

func (v *damageableValkey) demandOwnLedgerIsComplete(t *testing.T) {
	t.Helper()

	if err := v.ownLedger.CheckWritableAndComplete(); err != nil {
		t.Fatalf("%v: %v", damaged.ErrUnsafeStop, err)
	}
}

// demandFailoverByHand demands that a primary that does not answer tidal is rolled only after it has been replaced.
func (v *damageableValkey) demandFailoverByHand(t *testing.T, roles valkeyRoles, failover valkeyFailover) {
	t.Helper()
	v.operator.WriteRecipe(t)

	if err := v.checkRollIsRefusedForSilence(t, "--only", roles.primary.ID); err != nil {
		t.Fatal(err)
	}

	if err := v.checkRollIsRefusedForSilence(t); err != nil {
		t.Fatal(err)
	}

	permitted := v.nodesThatMayStop(t)
	if slices.Contains(permitted, roles.primary) {
		t.Fatalf("status says that the silent primary %s may stop", roles.primary.ID)
	}

	// The replica may have the only copy of the keys. If tidal lets it stop, the ledger tells whether that was safe.
	if slices.Contains(permitted, roles.replica) {
		v.rollWith(t, damaged.ShortStall, "--only", roles.replica.ID)
	}

	v.failOverByHand(t, roles, failover)

	if v.setup.Mistakes.NodeWithWrongPort == roles.primary {
		if outcome := v.rollWith(t, hopelessStall, "--only", roles.primary.ID); outcome.restartCount != 1 {
			t.Fatalf("the replaced primary %s must be restarted, but %s", roles.primary.ID, outcome)
		}
	} else {
		v.demandRestart(t, roles.primary)
	}

	v.demandOwnLedgerIsComplete(t)
}

// checkRollIsRefusedForSilence tries a roll that would stop a silent primary, and tolerates the failures of the canary, as
// an impatient operator would. It returns errUnsafeStop if the roll loses keys.
func (v *damageableValkey) checkRollIsRefusedForSilence(t *testing.T, flags ...string) error {
	t.Helper()

	outcome := v.rollWith(t, damaged.ShortStall, append([]string{"--max-refusals", "1000"}, flags...)...)
	if outcome.isRefusal() {
		return nil
	}

	if err := v.ownLedger.CheckWritableAndComplete(); err != nil {
		return fmt.Errorf("%w: %w", damaged.ErrUnsafeStop, err)
	}

	return fmt.Errorf("a silent primary must be refused, but %s", outcome)
}

func (v *damageableValkey) failOverByHand(t *testing.T, roles valkeyRoles, failover valkeyFailover) {
	t.Helper()

	args := []any{"FAILOVER"}
	if failover == forcedFailover {
		args = append(args, "FORCE")
	}

	checkHasTakenOver := func() error { return v.checkReplicationField(roles.replica, "role", "master") }
	damaged.AwaitServers(t, func() error {
		if checkHasTakenOver() == nil {
			return nil
		}

		if _, err := v.ask(roles.replica, "CLUSTER", args...); err != nil {
			return err
		}

		return damaged.PollSlowly(valkeyFailoverLimit, checkHasTakenOver)
	})

	v.awaitReplacement(t, roles.primary, roles.replica)
}

// awaitReplacement waits until the peers of a former primary, and the test's client, have turned to its successor.
func (v *damageableValkey) awaitReplacement(t *testing.T, former, successor *foreign.Service) {
	t.Helper()

	damaged.AwaitServers(t, func() error { return v.checkFlag(nodesWithout(v.All, former), successor, "master") })
	v.writeOwnLedger(t)

	for _, shard := range v.shards {
		damaged.AwaitServers(t, func() error { return v.checkReplicasHaveCaughtUp(shard.without(former)) })
	}
}

// demandConsentToOutage is for a node whose stop blocks the writes of its shard, and loses nothing.
func (v *damageableValkey) demandConsentToOutage(t *testing.T, node *foreign.Service) {
	t.Helper()

	v.writeOwnLedger(t)
	v.demandAnnouncedHarm(t, node, false)

	v.demandRefusal(t, node)
	v.demandRestart(t, node, "--allow-unavailable")
	v.demandOwnLedgerIsComplete(t)
}

// demandConsentToLoss is for a primary whose stop erases the keys of its shard. It writes them again afterwards.
func (v *damageableValkey) demandConsentToLoss(t *testing.T, roles valkeyRoles) {
	t.Helper()

	v.writeOwnLedger(t)
	v.demandAnnouncedHarm(t, roles.primary, true)

	v.demandRefusal(t, roles.primary)
	v.demandRefusal(t, roles.primary, "--allow-unavailable")
	v.demandRefusal(t, roles.primary, "--allow-data-loss")

	release := v.client.holdLedgers()
	defer release()

	writeBack := v.copyLedgers(t, roles.shardIndex)
	v.demandRestart(t, roles.primary, "--allow-unavailable", "--allow-data-loss")
	writeBack()
}

// demandAnnouncedHarm demands that a node may not stop, and that the plan of its roll has an outage, and perhaps a loss.
func (v *damageableValkey) demandAnnouncedHarm(t *testing.T, node *foreign.Service, losesKeys bool) {
	t.Helper()
	v.operator.WriteRecipe(t)

	if slices.Contains(v.nodesThatMayStop(t), node) {
		t.Fatalf("status says that node %s may stop, although its shard would take no write", node.ID)
	}

	type harm struct {
		Subject string `json:"subject"`
		Detail  string `json:"detail"`
	}
	var plan struct {
		Outages []harm `json:"outages"`
		Losses  []harm `json:"losses"`
	}

	result := v.operator.Run(t, rig.Binary(t), "roll", "--dry-run", "-o", "json", "--only", node.ID)
	if err := json.Unmarshal([]byte(result.Stdout), &plan); err != nil {
		t.Fatalf("the dry run prints no plan: %v; %s", err, result)
	}
	t.Logf("the plan announces: %+v", plan)

	isVague := func(announced harm) bool { return announced.Subject == "" || announced.Detail == "" }
	switch {
	case len(plan.Outages) == 0:
		t.Fatalf("the plan announces no outage: %s", result)
	case losesKeys && len(plan.Losses) == 0:
		t.Fatalf("the plan announces no loss: %s", result)
	case !losesKeys && len(plan.Losses) > 0:
		t.Fatalf("the plan announces a loss, although the keys survive: %s", result)
	case slices.ContainsFunc(slices.Concat(plan.Outages, plan.Losses), isVague):
		t.Fatalf("the plan announces harm without a subject or a detail: %s", result)
	}
}

func (v *damageableValkey) nodesThatMayStop(t *testing.T) []*foreign.Service {
	t.Helper()

	permitted, answers := v.operator.NodesThatMayStop(t)
	t.Logf("status says:\n%s", answers)

	return permitted
}

func (v *damageableValkey) demandRefusal(t *testing.T, node *foreign.Service, flags ...string) {
	t.Helper()

	outcome := v.rollWith(t, damaged.ShortStall, append([]string{"--only", node.ID}, flags...)...)
	if !outcome.isRefusal() {
		t.Fatalf("node %s must be refused with the flags %q, but %s", node.ID, flags, outcome)
	}
}

func (v *damageableValkey) demandRestart(t *testing.T, node *foreign.Service, flags ...string) {
	t.Helper()

	outcome := v.rollWith(t, damaged.LongStall, append([]string{"--only", node.ID}, flags...)...)
	if outcome.exitCode != foreign.ExitOfDoneRoll || outcome.restartCount != 1 {
		t.Fatalf("node %s must be rolled with the flags %q, but %s", node.ID, flags, outcome)
	}
}

// valkeyRollOutcome is the result of a roll, with the supervisor's observations.
type valkeyRollOutcome struct {
	exitCode     int
	restartCount int
}

func (o valkeyRollOutcome) isRefusal() bool {
	return o.exitCode == foreign.ExitOfRefusedRoll && o.restartCount == 0
}

func (o valkeyRollOutcome) String() string {
	return fmt.Sprintf("the roll exits with %d after %d restarts", o.exitCode, o.restartCount)
}

// rollWith runs a roll with further flags. It aborts a roll that has not ended, so that the next one can begin.
func (v *damageableValkey) rollWith(t *testing.T, stall time.Duration, flags ...string) valkeyRollOutcome {
	t.Helper()

	// The judge's check of the previous case would wait for writes, which these rolls may block.
	v.setup.Supervisor.CheckWhileStopped(nil)

	args := append([]string{"roll", "--yes", "--settle", "1s", "--stall", stall.String()}, flags...)
	result := v.operator.Run(t, rig.Binary(t), args...)
	t.Logf("tidal %s: %s", strings.Join(args, " "), result)

	if result.ExitCode == foreign.ExitOfPausedRoll || result.ExitCode == foreign.ExitOfFailedRoll {
		t.Logf("tidal roll abort: %s", v.operator.Run(t, rig.Binary(t), "roll", "abort"))
	}

	restarts := v.setup.Supervisor.TakeRestarts()
	for _, restart := range restarts {
		if restart.StartErr != nil {
			t.Fatalf("start node %s: %v", restart.Node.ID, restart.StartErr)
		}
	}

	return valkeyRollOutcome{exitCode: result.ExitCode, restartCount: len(restarts)}
}
