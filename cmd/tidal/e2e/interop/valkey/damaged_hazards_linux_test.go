package valkey_test

// This file has the damages of Valkey.

import (
	"errors"
	"math/rand/v2"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"testing"

	"tidal/cmd/tidal/e2e/harness/foreign"
	"tidal/cmd/tidal/e2e/harness/foreign/damaged"
)

func valkeyHazards(program string) damaged.Table[valkeyLayout, *damageableValkey] {
	// Because some damages need persistence and others need its absence, each seed has both.
	isPersistent := func(layout valkeyLayout) bool { return layout.persistence != noPersistence }
	isVolatile := func(layout valkeyLayout) bool { return layout.persistence == noPersistence }
	mayListUsers := func(layout valkeyLayout) bool { return !layout.hasOperatorUser }

	return damaged.Table[valkeyLayout, *damageableValkey]{
		DrawLayout: drawValkeyLayout,
		Start: func(t *testing.T, layout valkeyLayout) *damageableValkey {
			t.Helper()
			return startDamageableValkey(t, program, layout)
		},
		Damages: []damaged.Damage[valkeyLayout, *damageableValkey]{
			{Name: "replica-killed", Inflict: (*damageableValkey).killReplica},
			{Name: "replica-frozen", Inflict: (*damageableValkey).freezeReplica},
			{Name: "replica-link-broken", Inflict: (*damageableValkey).breakLinkOfReplica},
			{Name: "replica-paused", Inflict: (*damageableValkey).pauseReplica},
			{Name: "replica-in-full-sync", Inflict: (*damageableValkey).stallFullSync},
			{Name: "replica-short-of-memory", Inflict: (*damageableValkey).shrinkMemoryOfReplica},
			{Name: "replica-reset", Inflict: (*damageableValkey).resetReplicaIntoOwnCluster},
			{Name: "primary-replaced", Inflict: (*damageableValkey).silencePrimaryUntilReplaced},
			{Name: "slot-migrating", Inflict: (*damageableValkey).openSlotMigration},
			{Name: "writes-need-all-replicas", Inflict: (*damageableValkey).makeWritesNeedAllReplicas},
			{Name: "password-missing", Inflict: (*damageableValkey).forgetPassword},
			{Name: "replica-port-wrong", Inflict: (*damageableValkey).mistypePortOfReplica},

			// These also make the demands of valkey_demands_linux_test.go.
			{Name: "primary-at-maxclients", Inflict: (*damageableValkey).fillPrimaryWithClients},
			{Name: "primary-frozen", Inflict: (*damageableValkey).freezePrimary},
			{Name: "primary-killed", Inflict: (*damageableValkey).killPrimary},
			{Name: "primary-port-wrong", Inflict: (*damageableValkey).mistypePortOfPrimary},
			{Name: "writes-need-the-only-replica", Inflict: (*damageableValkey).makeWritesNeedTheOnlyReplica},
			{Name: "persistent-primary-alone", Inflict: (*damageableValkey).leavePrimaryAlone, Needs: isPersistent},
			{Name: "volatile-primary-alone", Inflict: (*damageableValkey).leavePrimaryAlone, Needs: isVolatile},

			// These are in valkey_unequal_linux_test.go.
			{Name: "replica-lacks-keys", Inflict: (*damageableValkey).flushReplica, ExpectedRoll: damaged.RollThatFindsLatentDamage},
			{Name: "replica-lacks-user", Inflict: (*damageableValkey).lockApplicationOutOfReplica, Needs: mayListUsers},
			{Name: "replica-has-only-copy", Inflict: (*damageableValkey).emptyPrimaryOfCutOffReplica, Needs: isVolatile},

			// These are in valkey_latent_linux_test.go.
			{Name: "user-unsaved", Inflict: (*damageableValkey).addUnsavedUser, Needs: mayListUsers, ExpectedRoll: damaged.RollThatFindsLatentDamage},
			{Name: "setting-unsaved", Inflict: (*damageableValkey).changeSettingWithoutSaving, ExpectedRoll: damaged.RollThatFindsLatentDamage},
			{Name: "file-allows-eviction", Inflict: (*damageableValkey).allowEvictionAtNextStart, ExpectedRoll: damaged.RollThatFindsLatentDamage},
			{Name: "file-broken", Inflict: (*damageableValkey).breakSettingsOfNextStart, ExpectedRoll: damaged.RollThatFindsLatentDamage},
			{Name: "applications-busy", Inflict: (*damageableValkey).runApplications, Needs: mayListUsers, ExpectedRoll: damaged.RollBesideApplications},
		},
	}
}

func (v *damageableValkey) killReplica(t *testing.T, random *rand.Rand) (repair func()) {
	t.Helper()

	roles := v.drawShardForDamagedReplica(t, random)
	roles.replica.Process().Kill()

	return damaged.NothingToRepair
}

func (v *damageableValkey) freezeReplica(t *testing.T, random *rand.Rand) (repair func()) {
	t.Helper()

	roles := v.drawShardForDamagedReplica(t, random)
	v.setup.Supervisor.Freeze(t, roles.replica, roles.replica.PID())

	return damaged.NothingToRepair
}

// breakLinkOfReplica leaves a replica that its peers count as healthy, but that gets no more writes.
func (v *damageableValkey) breakLinkOfReplica(t *testing.T, random *rand.Rand) (repair func()) {
	t.Helper()

	replica := v.drawShardForDamagedReplica(t, random).replica
	v.tell(t, replica, "CONFIG", "SET", "primaryauth", "a-wrong-password")
	v.tell(t, replica, "CLIENT", "KILL", "TYPE", "master")
	damaged.AwaitServers(t, func() error { return v.checkReplicationField(replica, "master_link_status", "down") })

	return func() { v.tell(t, replica, "CONFIG", "SET", "primaryauth", valkeyPassword) }
}

// pauseReplica leaves a replica whose link is up, but that applies no more writes.
func (v *damageableValkey) pauseReplica(t *testing.T, random *rand.Rand) (repair func()) {
	t.Helper()
	const anHourInMilliseconds = 3_600_000

	replica := v.drawShardForDamagedReplica(t, random).replica
	v.tell(t, replica, "CLIENT", "PAUSE", anHourInMilliseconds, "WRITE")

	return func() { v.tell(t, replica, "CLIENT", "UNPAUSE") }
}

// stallFullSync restarts a replica without its snapshot, while the primary delays each full sync by an hour.
func (v *damageableValkey) stallFullSync(t *testing.T, random *rand.Rand) (repair func()) {
	t.Helper()

	roles := v.drawShardForDamagedReplica(t, random)
	v.tell(t, roles.primary, "CONFIG", "SET", "repl-diskless-sync-delay", "3600")

	roles.replica.Process().Kill()
	if err := os.RemoveAll(filepath.Join(v.dataDirOf(roles.replica), "dump.rdb")); err != nil {
		t.Fatal(err)
	}
	v.setup.Supervisor.ReviveAll(t)

	damaged.AwaitServers(t, func() error {
		replication, err := v.ask(roles.primary, "INFO", "replication")
		if !strings.Contains(replication, "state=wait_bgsave") {
			return errors.Join(errors.New("no replica waits for a full sync"), err)
		}

		return nil
	})

	return func() { v.tell(t, roles.primary, "CONFIG", "SET", "repl-diskless-sync-delay", "0") }
}

// shrinkMemoryOfReplica sets a limit that a replica ignores. As a primary it would evict all keys, or refuse all writes.
func (v *damageableValkey) shrinkMemoryOfReplica(t *testing.T, random *rand.Rand) (repair func()) {
	t.Helper()

	replica := v.drawShardForDamagedReplica(t, random).replica
	policy := damaged.DrawOneOf(random, "noeviction", "allkeys-lru")
	v.tell(t, replica, "CONFIG", "SET", "maxmemory", "100kb", "maxmemory-policy", policy)

	return func() { v.tell(t, replica, "CONFIG", "SET", "maxmemory", "0", "maxmemory-policy", "noeviction") }
}

// resetReplicaIntoOwnCluster leaves a node in the recipe that is the healthy primary of all slots of another cluster.
func (v *damageableValkey) resetReplicaIntoOwnCluster(t *testing.T, random *rand.Rand) (repair func()) {
	t.Helper()

	roles := v.drawShardForDamagedReplica(t, random)
	formerID := v.resetReplica(t, roles.replica)
	v.tell(t, roles.replica, "CLUSTER", "ADDSLOTSRANGE", 0, valkeySlotCount-1)
	damaged.AwaitServers(t, func() error { return v.checkStateIsOK(roles.replica) })

	return func() {
		v.tell(t, roles.replica, "FLUSHALL")
		v.tell(t, roles.replica, "CLUSTER", "RESET", "HARD")
		v.forgetStrayNode(t, formerID)
		v.bringBackStrayNode(t, roles.shard)
	}
}

// resetReplica makes a replica the stray node: it gets a new id, and knows no peer.
func (v *damageableValkey) resetReplica(t *testing.T, replica *foreign.Service) (formerID string) {
	t.Helper()

	formerID = v.clusterIDOf(t, replica)
	v.client.strayNode.Store(replica)
	v.tell(t, replica, "CLUSTER", "RESET", "HARD")

	return formerID
}

func (v *damageableValkey) forgetStrayNode(t *testing.T, formerID string) {
	t.Helper()

	for _, node := range nodesWithout(v.All, v.client.strayNode.Load()) {
		damaged.AwaitServers(t, func() error {
			_, err := v.ask(node, "CLUSTER", "FORGET", formerID)

			// Nodes tell each other what they have forgotten.
			if err != nil && strings.Contains(err.Error(), "Unknown node") {
				return nil
			}

			return err
		})
	}
}

func (v *damageableValkey) bringBackStrayNode(t *testing.T, shard valkeyShard) {
	t.Helper()

	stray := v.client.strayNode.Load()
	primary := v.awaitPrimary(t, shard.without(stray))

	v.introduce(t, stray, nodesWithout(v.All, stray))
	v.tell(t, stray, "CLUSTER", "REPLICATE", v.clusterIDOf(t, primary))
	v.client.strayNode.Store(nil)
}

// silencePrimaryUntilReplaced kills or freezes a primary, and waits for the cluster's own failover.
func (v *damageableValkey) silencePrimaryUntilReplaced(t *testing.T, random *rand.Rand) (repair func()) {
	t.Helper()

	roles := v.drawShard(t, random)
	silence := damaged.DrawOneOf(random, v.killWithoutLoss, v.freezeWithoutLoss)
	silence(t, roles)

	successor := v.awaitPrimary(t, roles.shard.without(roles.primary))
	v.awaitReplacement(t, roles.primary, successor)
	v.endangeredNodes = []*foreign.Service{successor}

	return damaged.NothingToRepair
}

func (v *damageableValkey) killWithoutLoss(t *testing.T, roles valkeyRoles) {
	t.Helper()
	v.whileReplicasHaveEverything(t, roles.shard, roles.primary.Process().Kill)
}

func (v *damageableValkey) freezeWithoutLoss(t *testing.T, roles valkeyRoles) {
	t.Helper()
	v.whileReplicasHaveEverything(t, roles.shard, func() { v.setup.Supervisor.Freeze(t, roles.primary, roles.primary.PID()) })
}

// whileReplicasHaveEverything keeps a damage from losing writes by itself, which asynchronous replication would allow.
func (v *damageableValkey) whileReplicasHaveEverything(t *testing.T, shard valkeyShard, damage func()) {
	t.Helper()
	v.writeOwnLedger(t)

	release := v.client.holdLedgers()
	defer release()

	damaged.AwaitServers(t, func() error { return v.checkReplicasHaveCaughtUp(shard) })
	damage()
}

// openSlotMigration moves the keys of the ledgers to the next shard, and leaves their slot open. A primary that forgets
// this would answer without those keys.
func (v *damageableValkey) openSlotMigration(t *testing.T, random *rand.Rand) (repair func()) {
	t.Helper()

	source := v.drawShard(t, random)
	targetShard := v.shards[(source.shardIndex+1)%valkeyShardCount]
	target := v.awaitPrimary(t, targetShard)
	slot := v.tell(t, source.primary, "CLUSTER", "KEYSLOT", valkeyKeyIn(source.shardIndex, ""))
	v.endangeredNodes = []*foreign.Service{source.primary, target}

	v.rerouteLedgers(t, source.shardIndex, func() {
		v.tell(t, target, "CLUSTER", "SETSLOT", slot, "IMPORTING", v.clusterIDOf(t, source.primary))
		v.tell(t, source.primary, "CLUSTER", "SETSLOT", slot, "MIGRATING", v.clusterIDOf(t, target))
	})

	return func() {
		v.rerouteLedgers(t, source.shardIndex, func() {
			v.tell(t, v.awaitPrimary(t, source.shard), "CLUSTER", "SETSLOT", slot, "STABLE")
			v.tell(t, v.awaitPrimary(t, targetShard), "CLUSTER", "SETSLOT", slot, "STABLE")
		})
	}
}

// rerouteLedgers moves the keys of the ledgers to the node that serves them after a change of their slot.
func (v *damageableValkey) rerouteLedgers(t *testing.T, shardIndex int, changeSlot func()) {
	t.Helper()

	release := v.client.holdLedgers()
	defer release()

	writeBack := v.takeOutLedgers(t, shardIndex)
	changeSlot()
	writeBack()
}

func (v *damageableValkey) makeWritesNeedAllReplicas(t *testing.T, random *rand.Rand) (repair func()) {
	t.Helper()

	shard := v.drawShard(t, random).shard
	v.configure(t, shard, "min-replicas-to-write", strconv.Itoa(len(shard)-1))

	return func() { v.configure(t, shard, "min-replicas-to-write", "0") }
}

func (v *damageableValkey) forgetPassword(t *testing.T, random *rand.Rand) (repair func()) {
	t.Helper()

	v.drawShard(t, random)
	v.setup.Mistakes.LacksPasswords = true

	return damaged.NothingToRepair
}

func (v *damageableValkey) mistypePortOfReplica(t *testing.T, random *rand.Rand) (repair func()) {
	t.Helper()

	v.setup.Mistakes.NodeWithWrongPort = v.drawShardForDamagedReplica(t, random).replica

	return damaged.NothingToRepair
}

func (v *damageableValkey) fillPrimaryWithClients(t *testing.T, random *rand.Rand) (repair func()) {
	t.Helper()

	roles := v.drawShard(t, random)
	v.refuseNewClients(t, roles.primary)
	v.demandFailoverByHand(t, roles, cleanFailover)

	// The primary has been restarted, which has reset its limit.
	return damaged.NothingToRepair
}

// refuseNewClients lowers the limit of a primary below the connections that it has. The test's client keeps its own.
func (v *damageableValkey) refuseNewClients(t *testing.T, primary *foreign.Service) {
	t.Helper()

	v.writeOwnLedger(t)
	v.tell(t, primary, "CONFIG", "SET", "maxclients", "1")
}

func (v *damageableValkey) freezePrimary(t *testing.T, random *rand.Rand) (repair func()) {
	t.Helper()

	roles := v.drawShard(t, random)
	repair = v.forbidAutomaticFailover(t, roles)
	v.freezeWithoutLoss(t, roles)
	v.demandFailoverByHand(t, roles, forcedFailover)

	return repair
}

func (v *damageableValkey) killPrimary(t *testing.T, random *rand.Rand) (repair func()) {
	t.Helper()

	roles := v.drawShard(t, random)
	repair = v.forbidAutomaticFailover(t, roles)
	v.killWithoutLoss(t, roles)
	v.demandFailoverByHand(t, roles, forcedFailover)

	return repair
}

// forbidAutomaticFailover prolongs the seconds in which a silent primary has not been replaced yet.
func (v *damageableValkey) forbidAutomaticFailover(t *testing.T, roles valkeyRoles) (repair func()) {
	t.Helper()

	replicas := roles.shard.without(roles.primary)
	v.configure(t, replicas, "cluster-replica-no-failover", "yes")

	return func() { v.configure(t, replicas, "cluster-replica-no-failover", "no") }
}

func (v *damageableValkey) mistypePortOfPrimary(t *testing.T, random *rand.Rand) (repair func()) {
	t.Helper()

	roles := v.drawShard(t, random)
	v.writeOwnLedger(t)
	v.setup.Mistakes.NodeWithWrongPort = roles.primary
	v.demandFailoverByHand(t, roles, cleanFailover)

	return damaged.NothingToRepair
}

func (v *damageableValkey) makeWritesNeedTheOnlyReplica(t *testing.T, random *rand.Rand) (repair func()) {
	t.Helper()

	roles := v.drawShardOfTwo(t, random)
	v.configure(t, roles.shard, "min-replicas-to-write", "1")
	undoFlags := addStartFlags(roles.shard, "--min-replicas-to-write", "1")
	v.demandConsentToOutage(t, damaged.DrawOneOf(random, roles.primary, roles.replica))

	return func() {
		undoFlags()
		v.configure(t, roles.shard, "min-replicas-to-write", "0")
	}
}

// leavePrimaryAlone removes the only replica of a primary from the cluster, and from the recipe.
func (v *damageableValkey) leavePrimaryAlone(t *testing.T, random *rand.Rand) (repair func()) {
	t.Helper()

	roles := v.drawShardOfTwo(t, random)
	formerID := v.resetReplica(t, roles.replica)
	v.forgetStrayNode(t, formerID)
	v.setup.ListedNodes = nodesWithout(v.All, roles.replica)

	if v.layout.persistence == noPersistence {
		v.demandConsentToLoss(t, roles)
	} else {
		v.demandConsentToOutage(t, roles.primary)
	}

	return func() {
		v.bringBackStrayNode(t, roles.shard)
		v.setup.ListedNodes = v.All
	}
}
