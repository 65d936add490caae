package valkey_test

// This file has the damages of Valkey that show only after a restart, and the applications that are no damage.

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"

	"tidal/cmd/tidal/e2e/harness/foreign"
	"tidal/cmd/tidal/e2e/harness/foreign/damaged"
)

func (v *damageableValkey) addUnsavedUser(t *testing.T, _ *rand.Rand) (repair func()) {
	t.Helper()

	for _, node := range v.All {
		v.tell(t, node, "ACL", "SETUSER", "application", "on", ">its-password", "~*", "+@all")
	}

	return func() {
		for _, node := range v.All {
			v.tell(t, node, "ACL", "DELUSER", "application")
		}
	}
}

func (v *damageableValkey) changeSettingWithoutSaving(t *testing.T, random *rand.Rand) (repair func()) {
	t.Helper()

	v.configure(t, v.All, "notify-keyspace-events", damaged.DrawOneOf(random, "Ex", "KA"))

	return func() { v.configure(t, v.All, "notify-keyspace-events", "") }
}

func (v *damageableValkey) allowEvictionAtNextStart(t *testing.T, _ *rand.Rand) (repair func()) {
	t.Helper()

	undo := addStartFlags(v.All, "--maxmemory-policy", "allkeys-lru")

	return func() {
		undo()
		v.configure(t, v.All, "maxmemory-policy", "noeviction")
	}
}

func (v *damageableValkey) breakSettingsOfNextStart(t *testing.T, _ *rand.Rand) (repair func()) {
	t.Helper()

	undo := addStartFlags(v.All, "--no-such-setting", "yes")

	return func() {
		undo()
		damaged.AwaitRevival(t, v.setup.Supervisor, v.CheckHealth)
	}
}

// addStartFlags stands in for an edit of the file that each node reads at its next start.
func addStartFlags(nodes []*foreign.Service, flags ...string) (undo func()) {
	for _, node := range nodes {
		node.Argv = slices.Concat(node.Argv, flags)
	}

	return func() {
		for _, node := range nodes {
			node.Argv = node.Argv[:len(node.Argv)-len(flags)]
		}
	}
}

// runApplications keeps creating users and keys, and deletes them again. Each request may fail, because
// its node may be restarting.
func (v *damageableValkey) runApplications(t *testing.T, _ *rand.Rand) (repair func()) {
	t.Helper()
	const keysPerRound = 30

	nameIn := func(round int) string { return fmt.Sprintf("tenant-%d", round) }
	deleteRound := func(round int) {
		for _, node := range v.All {
			_, _ = v.ask(node, "ACL", "DELUSER", nameIn(round))
		}
		for shardIndex := range valkeyShardCount {
			_, _ = v.client.send(shardIndex, "DEL", valkeyKeyIn(shardIndex, nameIn(round)))
		}
	}

	return damaged.RepeatInBackground(t, deleteRound, func(round int) {
		for _, node := range v.All {
			_, _ = v.ask(node, "ACL", "SETUSER", nameIn(round), "on", ">its-password", "~*", "+get")
		}
		for shardIndex := range valkeyShardCount {
			_, _ = v.client.send(shardIndex, "SET", valkeyKeyIn(shardIndex, nameIn(round)), "lasting")
			for number := range keysPerRound {
				_, _ = v.client.send(shardIndex, "SET", valkeyKeyIn(shardIndex, fmt.Sprint("session-", number)), "expiring", "PX", 300)
			}
		}
	})
}
