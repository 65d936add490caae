package valkey_test

// This file starts a Valkey Cluster in a drawn layout, and describes it to the judge.

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"tidal/cmd/tidal/e2e/harness"
	"tidal/cmd/tidal/e2e/harness/foreign"
	"tidal/cmd/tidal/e2e/harness/foreign/damaged"
	"tidal/cmd/tidal/e2e/harness/rig"
)

const (
	valkeyOperatorUser     = "tidal"
	valkeyOperatorPassword = "password-of-the-operator"

	// valkeyOperatorRights are those that a roll cannot do without. They do not let it compare the users.
	valkeyOperatorRights = "+info +cluster|nodes +cluster|info +cluster|failover +config|get +incr +expire +get ~tidal-canary:*"
)

// valkeyPersistence says what a node keeps on its disk.
type valkeyPersistence string

const (
	noPersistence  valkeyPersistence = "none"
	rdbPersistence valkeyPersistence = "RDB"
	aofPersistence valkeyPersistence = "AOF"
)

func (p valkeyPersistence) flags() []string {
	switch p {
	case rdbPersistence:
		return []string{"--save", "3600 1"}
	case aofPersistence:
		return []string{"--save", "", "--appendonly", "yes"}
	default:
		return []string{"--save", ""}
	}
}

// valkeyLayout describes a healthy cluster of three shards, and its recipe.
type valkeyLayout struct {
	persistence valkeyPersistence

	// hasShardOfThree gives the first shard a second replica. The other shards always have two nodes.
	hasShardOfThree bool

	// hasOperatorUser lets tidal log in as an ACL user with few rights, and not as the default user.
	hasOperatorUser bool

	// hasTLS gives the clients, the replication and the bus mutual TLS.
	hasTLS bool
}

func drawValkeyLayout(random *rand.Rand) valkeyLayout {
	return valkeyLayout{
		persistence:     damaged.DrawOneOf(random, noPersistence, noPersistence, rdbPersistence, aofPersistence),
		hasShardOfThree: damaged.DrawOneOf(random, true, false),
		hasOperatorUser: damaged.DrawOneOf(random, true, false),
		hasTLS:          damaged.DrawOneOf(random, true, false),
	}
}

// damageableValkey is a running Valkey Cluster.
type damageableValkey struct {
	*valkeyCluster

	// This is the store of the judge's ledger.
	valkeyLedgerStore

	layout valkeyLayout
	setup  *damaged.OperatorSetup

	// Some damages demand more of tidal than the two rules do. They use this operator and this ledger.
	operator  *damaged.Operator
	ownLedger *damaged.Ledger
	ownStore  valkeyLedgerStore

	// endangeredNodes are those whose stop the latest damage is most likely to make harmful.
	endangeredNodes []*foreign.Service
}

func startDamageableValkey(t *testing.T, program string, layout valkeyLayout) *damageableValkey {
	t.Helper()

	cluster := newValkeyCluster(t)
	if layout.hasTLS {
		const mostNodes = 2*valkeyShardCount + 1
		cluster.certificates = foreign.NewServices(t, mostNodes)
	}

	reserved := foreign.ReservePorts(t, 2)
	ports := valkeyPorts{client: reserved[0], bus: reserved[1]}

	operatorUser := []string{"--user", valkeyOperatorUser, "on", ">" + valkeyOperatorPassword}
	command := slices.Concat([]string{program}, layout.persistence.flags(), operatorUser, strings.Fields(valkeyOperatorRights))

	launchNode := func() *foreign.Service {
		host := fmt.Sprintf("127.0.0.%d", 11+len(cluster.All))
		return cluster.launchNode(t, host, ports, command)
	}

	var shards [valkeyShardCount]valkeyShard
	for index := range shards {
		shards[index] = valkeyShard{launchNode(), launchNode()}
	}
	if layout.hasShardOfThree {
		shards[0] = append(shards[0], launchNode())
	}
	cluster.form(t, shards)

	client := newValkeyClient(t, cluster, damaged.RequestLimit)
	damageable := &damageableValkey{
		valkeyCluster:     cluster,
		valkeyLedgerStore: valkeyLedgerStore{client: client, name: "ledger"},
		layout:            layout,
		setup:             describeValkeyForOperator(t, cluster, layout, ports),
		ownStore:          valkeyLedgerStore{client: client, name: "own-ledger"},
	}
	damageable.operator = &damaged.Operator{Setup: damageable.setup, RecipeBinary: rig.Binary(t)}
	damageable.ownLedger = &damaged.Ledger{Store: damageable.ownStore}

	return damageable
}

func describeValkeyForOperator(t *testing.T, cluster *valkeyCluster, layout valkeyLayout, ports valkeyPorts) *damaged.OperatorSetup {
	t.Helper()

	setup := &damaged.OperatorSetup{
		Dir:         cluster.Dir,
		Profile:     "valkey",
		ListedNodes: cluster.All,
		InitFlags:   []string{"--set", "port=" + ports.client},
		Passwords:   []string{"REDISCLI_AUTH=" + valkeyPassword},
		Supervisor:  damaged.NewSupervisor(t, cluster.All),
	}

	if layout.hasTLS {
		setup.InitFlags = append(setup.InitFlags, harness.Certs(cluster.certificates.Certs).Client("admin").Flags()...)
	}

	if layout.hasOperatorUser {
		setup.InitFlags = append(setup.InitFlags, "--set", "user="+valkeyOperatorUser)
		setup.Passwords = []string{"REDISCLI_AUTH=" + valkeyOperatorPassword}
	}

	return setup
}

func (v *damageableValkey) OperatorSetup() *damaged.OperatorSetup { return v.setup }

func (v *damageableValkey) DangerousNodes() []*foreign.Service { return v.endangeredNodes }

// valkeyRoles has the nodes of one shard, by the roles that they had before a damage.
type valkeyRoles struct {
	shardIndex int
	shard      valkeyShard
	primary    *foreign.Service

	// replica is one of the replicas.
	replica *foreign.Service
}

// drawShard returns any shard. It marks all of its nodes as endangered.
func (v *damageableValkey) drawShard(t *testing.T, random *rand.Rand) valkeyRoles {
	t.Helper()
	return v.chooseShard(t, random, random.IntN(valkeyShardCount))
}

// drawShardOfTwo is like drawShard, but avoids the first shard, which may have three nodes.
func (v *damageableValkey) drawShardOfTwo(t *testing.T, random *rand.Rand) valkeyRoles {
	t.Helper()
	return v.chooseShard(t, random, damaged.DrawOneOf(random, 1, 2))
}

// drawShardForDamagedReplica is like drawShard, but marks only the primary, which must not fail over to that replica.
func (v *damageableValkey) drawShardForDamagedReplica(t *testing.T, random *rand.Rand) valkeyRoles {
	t.Helper()

	roles := v.drawShard(t, random)
	v.endangeredNodes = []*foreign.Service{roles.primary}

	return roles
}

func (v *damageableValkey) chooseShard(t *testing.T, random *rand.Rand, shardIndex int) valkeyRoles {
	t.Helper()

	roles := valkeyRoles{shardIndex: shardIndex, shard: v.shards[shardIndex]}
	roles.primary = v.awaitPrimary(t, roles.shard)
	roles.replica = damaged.DrawOneOf(random, roles.shard.without(roles.primary)...)
	t.Logf("the damage is done to a shard of %d nodes, with the primary %s and the replica %s", len(roles.shard), roles.primary.ID, roles.replica.ID)

	v.endangeredNodes = roles.shard
	return roles
}

// copyLedgers reads what both ledgers have in a shard, and returns a function that writes it again. The caller must hold
// the ledgers.
func (v *damageableValkey) copyLedgers(t *testing.T, shardIndex int) (writeBack func()) {
	t.Helper()

	copies := map[string][]int{}
	for _, store := range []valkeyLedgerStore{v.valkeyLedgerStore, v.ownStore} {
		damaged.AwaitServers(t, func() error {
			numbers, err := store.numbersIn(shardIndex)
			copies[valkeyKeyIn(shardIndex, store.name)] = numbers
			return err
		})
	}

	return func() {
		for key, numbers := range copies {
			for _, number := range numbers {
				v.awaitCommand(t, shardIndex, "SADD", key, number)
			}
		}
	}
}

// takeOutLedgers is like copyLedgers, but also deletes their keys.
func (v *damageableValkey) takeOutLedgers(t *testing.T, shardIndex int) (writeBack func()) {
	t.Helper()

	writeBack = v.copyLedgers(t, shardIndex)
	for _, store := range []valkeyLedgerStore{v.valkeyLedgerStore, v.ownStore} {
		v.awaitCommand(t, shardIndex, "DEL", valkeyKeyIn(shardIndex, store.name))
	}

	return writeBack
}

func (v *damageableValkey) awaitCommand(t *testing.T, shardIndex int, command string, args ...any) {
	t.Helper()

	damaged.AwaitServers(t, func() error {
		_, err := v.client.send(shardIndex, command, args...)
		return err
	})
}
