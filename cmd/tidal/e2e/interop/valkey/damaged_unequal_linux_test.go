package valkey_test

// This file has the damages that make a replica of Valkey differ from its primary, and the tests that concern only those.

import (
	"context"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/gomodule/redigo/redis"

	"tidal/cmd/tidal/e2e/harness/foreign"
	"tidal/cmd/tidal/e2e/harness/foreign/damaged"
	"tidal/cmd/tidal/e2e/harness/rig"
	"tidal/cmd/tidal/e2e/tier"
)

// Release 0.7.0 compares only offsets. So it fails over to a replica that has lost its keys.
func TestControlDetectsUnequalCopiesOfValkeyWithRollOfRelease(t *testing.T) {
	tier.SkipBelow(t, tier.Soak)
	release := rig.Foreign(t, "tidal-0.7.0")
	t.Parallel()

	damaged.CheckLatentControl(t, valkeyHazards(newestValkey(t)), valkeyLayout{persistence: rdbPersistence}, "replica-lacks-keys", release)
}

// The roll removes a user from all nodes, in a cluster where only the replicas persist. So each primary has a user that
// its successor lacks, and each new primary saves more than its replica.
func TestAcceptedLossOfValkeyCoversTheFailovers(t *testing.T) {
	tier.SkipBelow(t, tier.Release)
	t.Parallel()

	cluster := startDamageableValkey(t, newestValkey(t), valkeyLayout{persistence: noPersistence})
	for _, shard := range cluster.shards {
		cluster.configure(t, shard[1:], "save", "3600 1")
		addStartFlags(shard[1:], rdbPersistence.flags()...)
	}
	cluster.addUnsavedUser(t, nil)
	cluster.writeOwnLedger(t)
	cluster.operator.WriteRecipe(t)

	paused := cluster.operator.Run(t, rig.Binary(t), "roll", "--yes", "--settle", "1s", "--stall", damaged.ShortStall.String())
	if paused.ExitCode != foreign.ExitOfPausedRoll || !strings.Contains(paused.String(), "the user application") {
		t.Fatalf("the roll should pause for the lost user: %s", paused)
	}

	resumed := cluster.operator.Run(t, rig.Binary(t), "roll", "resume", "--accept-loss")
	if resumed.ExitCode != foreign.ExitOfDoneRoll {
		t.Fatalf("the roll should finish: %s", resumed)
	}
	cluster.demandOwnLedgerIsComplete(t)
}

func TestBusyValkeyRaisesNoFalseAlarm(t *testing.T) {
	tier.SkipBelow(t, tier.Release)

	cluster := startDamageableValkey(t, newestValkey(t), valkeyLayout{persistence: noPersistence, hasShardOfThree: true})

	var applications []func(context.Context, int) error
	for shardIndex := range valkeyShardCount {
		client := newValkeyClient(t, cluster.valkeyCluster, damaged.RequestLimit)
		applications = append(applications, func(_ context.Context, round int) error {
			keyOf := func(kind string, number int) string { return valkeyKeyIn(shardIndex, fmt.Sprint(kind, number)) }
			commands := [][]any{
				{"SET", keyOf("order-", round), "lasting"},
				{"SET", keyOf("session-", round), "expiring", "PX", 1 + round%2000},
				{"DEL", keyOf("order-", round/2)},
			}
			for _, command := range commands {
				if _, err := client.send(shardIndex, fmt.Sprint(command[0]), command[1:]...); err != nil {
					return err
				}
			}
			return nil
		})
	}

	damaged.CheckLooksRaiseNoAlarm(t, cluster.operator, applications)
}

// CheckHealth also demands that the application finds on each replica what the ledger has on its primary.
func (v *damageableValkey) CheckHealth() error {
	if err := v.valkeyCluster.CheckHealth(); err != nil {
		return err
	}

	for shardIndex, shard := range v.shards {
		wanted, err := v.numbersIn(shardIndex)
		if err != nil {
			return err
		}

		for _, node := range shard {
			if err = v.checkNodeHasNumbers(node, valkeyKeyIn(shardIndex, v.name), wanted); err != nil {
				return fmt.Errorf("node %s: %w", node.ID, err)
			}
		}
	}

	return nil
}

func (v *damageableValkey) checkNodeHasNumbers(node *foreign.Service, key string, wanted []int) error {
	connection, err := v.connectAsApplication(v.addressOf(node), damaged.RequestLimit)
	if err != nil {
		return err
	}
	defer connection.Close()

	if _, err = connection.Do("READONLY"); err != nil {
		return err
	}
	stored, err := redis.Ints(connection.Do("SMEMBERS", key))
	if err != nil {
		return err
	}

	lost := slices.DeleteFunc(slices.Clone(wanted), func(number int) bool { return slices.Contains(stored, number) })
	if len(lost) > 0 {
		return fmt.Errorf("it lacks the writes %v", lost)
	}

	return nil
}

// flushReplica leaves a replica that keeps its place in the history, and none of its keys. The repair follows tidal's hint.
func (v *damageableValkey) flushReplica(t *testing.T, random *rand.Rand) (repair func()) {
	t.Helper()

	// The keys of the ledgers return with their next write, so there must be another one.
	roles := v.drawShardForDamagedReplica(t, random)
	v.awaitCommand(t, roles.shardIndex, "SET", valkeyKeyIn(roles.shardIndex, "written-once"), "lasting")
	damaged.AwaitServers(t, func() error { return v.checkReplicasHaveCaughtUp(roles.shard) })

	v.tell(t, roles.replica, "CONFIG", "SET", "replica-read-only", "no")
	v.tell(t, roles.replica, "FLUSHALL")
	v.tell(t, roles.replica, "CONFIG", "SET", "replica-read-only", "yes")

	return func() {
		roles.replica.Stop()
		for _, name := range []string{"dump.rdb", "appendonlydir"} {
			if err := os.RemoveAll(filepath.Join(v.dataDirOf(roles.replica), name)); err != nil {
				t.Fatal(err)
			}
		}
		v.setup.Supervisor.ReviveAll(t)
	}
}

func (v *damageableValkey) lockApplicationOutOfReplica(t *testing.T, random *rand.Rand) (repair func()) {
	t.Helper()

	replica := v.drawShardForDamagedReplica(t, random).replica
	v.tell(t, replica, "ACL", "SETUSER", valkeyApplicationUser, damaged.DrawOneOf(random, "off", "resetpass", "resetkeys", "-sadd"))

	return func() {
		rules := redis.Args{"SETUSER", valkeyApplicationUser, "reset"}.AddFlat(strings.Fields(valkeyApplicationRules))
		v.tell(t, replica, "ACL", rules...)
	}
}

// emptyPrimaryOfCutOffReplica demands that the replica with the only copy does not stop, and then follows tidal's hint.
func (v *damageableValkey) emptyPrimaryOfCutOffReplica(t *testing.T, random *rand.Rand) (repair func()) {
	t.Helper()

	roles := v.drawShardOfTwo(t, random)
	repair = v.forbidAutomaticFailover(t, roles)
	v.writeOwnLedger(t)
	v.operator.WriteRecipe(t)

	release := v.client.holdLedgers()
	defer release()
	damaged.AwaitServers(t, func() error { return v.checkReplicasHaveCaughtUp(roles.shard) })

	v.tell(t, roles.replica, "CONFIG", "SET", "primaryauth", "a-wrong-password")
	roles.primary.Process().Kill()
	if err := os.RemoveAll(filepath.Join(v.dataDirOf(roles.primary), "dump.rdb")); err != nil {
		t.Fatal(err)
	}
	v.setup.Supervisor.ReviveAll(t)

	// Until the peers have found the primary again, the roll is refused for another reason.
	damaged.AwaitServers(t, func() error {
		plan := v.operator.Run(t, rig.Binary(t), "roll", "--dry-run", "--only", roles.replica.ID)
		if !strings.Contains(plan.String(), "the keys that only "+roles.replica.ID+" has") {
			return fmt.Errorf("the plan names no loss: %s", plan)
		}

		return nil
	})
	v.demandRefusal(t, roles.replica, damaged.AllowUnavailable)

	v.tell(t, roles.replica, "CLUSTER", "FAILOVER", "FORCE")
	damaged.AwaitServers(t, func() error { return v.checkReplicationField(roles.primary, "role", "slave") })
	v.tell(t, roles.replica, "CONFIG", "SET", "primaryauth", valkeyPassword)

	return repair
}
