package damaged_test

// This file has the damages of Patroni.

import (
	"context"
	"encoding/json"
	"fmt"
	"math/rand/v2"
	"net/http"
	"slices"
	"testing"

	"tidal/cmd/tidal/e2e/harness/foreign"
)

func patroniHazards(version patroniVersion) hazardTable[patroniLayout, *damageablePatroni] {
	hasTLS := func(layout patroniLayout) bool { return layout.canSpareNode() && layout.hasPostgresTLS }
	canRoll := patroniLayout.canSpareNode

	table := hazardTable[patroniLayout, *damageablePatroni]{
		drawLayout: version.drawLayout,
		start:      version.start,
		damages: []clusterDamage[patroniLayout, *damageablePatroni]{
			{name: "password-expired-but-streaming", inflict: (*damageablePatroni).expirePassword},
			{name: "password-expired-and-disconnected", inflict: (*damageablePatroni).expirePasswordAndDisconnect},
			{name: "password-changed-but-streaming", inflict: (*damageablePatroni).changePassword, expectedRoll: rollThatPausesAtFirstReplica},
			{name: "password-changed-and-disconnected", inflict: (*damageablePatroni).changePasswordAndDisconnect},
			{name: "replay-paused", inflict: (*damageablePatroni).pauseReplay},
			{name: "replay-held-by-query", inflict: (*damageablePatroni).holdReplayWithQuery},
			{name: "receiver-frozen", inflict: (*damageablePatroni).freezeReceivers},
			{name: "replica-down", inflict: (*damageablePatroni).takeReplicaDown},
			{name: "patroni-paused", inflict: (*damageablePatroni).pausePatroni},
			{name: "wrong-port-of-leader", inflict: (*damageablePatroni).mistypePortOfLeader},
			{name: "host-rule-never-saved", inflict: (*damageablePatroni).addUnsavedHostRule, needs: canRoll, expectedRoll: rollThatFindsLatentDamage},
			{name: "setting-overridden-at-next-start", inflict: (*damageablePatroni).overrideSetting, needs: canRoll, expectedRoll: rollThatFindsLatentDamage},
			{name: "data-erased-at-next-start", inflict: (*damageablePatroni).eraseDataAtNextStart, needs: canRoll, expectedRoll: rollThatFindsLatentDamage},
			{name: "replicas-locked-out-at-next-start", inflict: (*damageablePatroni).lockReplicasOut, needs: canRoll, expectedRoll: rollThatFindsLatentDamage},
			{name: "settings-file-broken", inflict: (*damageablePatroni).breakSettingsFile, needs: canRoll, expectedRoll: rollThatFindsLatentDamage},
			{name: "certificate-expired-in-file", inflict: (*damageablePatroni).installExpiredCertificate, needs: hasTLS, expectedRoll: rollThatFindsLatentDamage},
			{name: "busy-applications", inflict: (*damageablePatroni).runApplications, needs: canRoll, expectedRoll: rollBesideApplications},
		},
	}

	// Dependants make each case slower, so only the damages that concern them share a cluster with them.
	for i, damage := range table.damages {
		table.damages[i] = patroniDamageFor(damage, false)
	}
	for _, damage := range damagesAroundPatroniLeader() {
		table.damages = append(table.damages, patroniDamageFor(damage, true))
	}

	return table
}

// patroniDamageFor limits a damage to the layouts with or without dependants, and makes it tell the cluster when it lasts.
func patroniDamageFor(damage clusterDamage[patroniLayout, *damageablePatroni], hasDependants bool) clusterDamage[patroniLayout, *damageablePatroni] {
	limited := damage
	limited.needs = func(layout patroniLayout) bool { return layout.hasDependants == hasDependants && damage.fits(layout) }

	limited.inflict = func(p *damageablePatroni, t *testing.T, random *rand.Rand) func() { //nolint:thelper // The table sets the order.
		p.isDamaged = true
		repair := damage.inflict(p, t, random)

		return func() {
			repair()
			p.isDamaged = false
		}
	}

	return limited
}

// drawReplicas returns one or all of the replicas that could take over.
func (p *damageablePatroni) drawReplicas(t *testing.T, random *rand.Rand) []*foreign.Service {
	t.Helper()

	replicas := shuffledCopy(random, p.promptReplicas(p.awaitPrimary(t)))
	count := drawOneOf(random, 1, len(replicas))

	for _, replica := range replicas[:count] {
		t.Logf("the damage is done to replica %s", replica.ID)
	}

	return replicas[:count]
}

// drawBacklog sometimes writes so much log that a replica which misses it exceeds every usual limit of lag.
func (p *damageablePatroni) drawBacklog(t *testing.T, random *rand.Rand) {
	t.Helper()

	if drawOneOf(random, true, false) {
		t.Log("the primary writes 20 MiB of log")
		p.awaitStatement(t, "select pg_logical_emit_message(true, 'backlog', repeat('x', 20 * 1024 * 1024))")
	}
}

// expirePassword leaves the open connections alone. Only a replica's next connection fails.
func (p *damageablePatroni) expirePassword(t *testing.T, _ *rand.Rand) (repair func()) {
	t.Helper()

	p.awaitStatement(t, "alter role replicator valid until '2001-01-01'")

	return func() { p.awaitStatement(t, "alter role replicator valid until 'infinity'") }
}

// changePassword leaves the open connections alone. Unlike an expiry, the change shows in no answer of the servers,
// because only Patroni knows the password that a replica will send.
func (p *damageablePatroni) changePassword(t *testing.T, _ *rand.Rand) (repair func()) {
	t.Helper()

	p.awaitStatement(t, "alter role replicator password 'unknown-to-patroni'")

	return func() { p.awaitStatement(t, "alter role replicator password '"+replicationPassword+"'") }
}

func (p *damageablePatroni) expirePasswordAndDisconnect(t *testing.T, random *rand.Rand) (repair func()) {
	t.Helper()

	repair = p.expirePassword(t, random)
	p.disconnectReplicas(t, random)

	return repair
}

func (p *damageablePatroni) changePasswordAndDisconnect(t *testing.T, random *rand.Rand) (repair func()) {
	t.Helper()

	repair = p.changePassword(t, random)
	p.disconnectReplicas(t, random)

	return repair
}

// disconnectReplicas ends the walsenders of some replicas. That of a cascading replica runs on another replica.
func (p *damageablePatroni) disconnectReplicas(t *testing.T, random *rand.Rand) {
	t.Helper()

	for _, replica := range p.drawReplicas(t, random) {
		terminate := "select pg_terminate_backend(pid) from pg_stat_replication where application_name = '" + replica.ID + "'"

		awaitServers(t, func() error {
			for _, source := range p.All {
				if err := p.execute(source, terminate); err != nil {
					return err
				}
			}

			return p.checkCondition(replica, "not exists (select from pg_stat_wal_receiver where status = 'streaming')")
		})
	}
}

// pauseReplay does only a brief damage, because Patroni resumes the replay in its next loop.
func (p *damageablePatroni) pauseReplay(t *testing.T, random *rand.Rand) (repair func()) {
	t.Helper()

	replicas := p.drawReplicas(t, random)
	for _, replica := range replicas {
		awaitServers(t, func() error { return p.execute(replica, "select pg_wal_replay_pause()") })
	}

	p.drawBacklog(t, random)

	return func() {
		for _, replica := range replicas {
			// The roll may have promoted the replica, and a primary refuses this function.
			awaitServers(t, func() error { return p.execute(replica, "select pg_wal_replay_resume() where pg_is_in_recovery()") })
		}
	}
}

// holdReplayWithQuery opens a transaction on some replicas, whose lock keeps them from replaying a TRUNCATE. Unlike a
// pause, this also holds a promotion back.
func (p *damageablePatroni) holdReplayWithQuery(t *testing.T, random *rand.Rand) (repair func()) {
	t.Helper()

	replicas := p.drawReplicas(t, random)

	queriesContext, endQueries := context.WithCancel(t.Context())
	for _, replica := range replicas {
		connection, err := p.connect(queriesContext, replica)
		if err != nil {
			t.Fatal(err)
		}
		context.AfterFunc(queriesContext, func() { _ = connection.PgConn().Conn().Close() })

		if _, err = connection.Exec(queriesContext, "begin; select from report"); err != nil {
			t.Fatal(err)
		}
	}

	p.awaitStatement(t, "truncate report")

	// A cascading replica too receives the TRUNCATE, because its source passes on what it has not replayed.
	for _, replica := range replicas {
		awaitServers(t, func() error { return p.checkCondition(replica, "exists (select from pg_locks where not granted)") })
	}

	p.drawBacklog(t, random)

	return endQueries
}

// freezeReceivers suspends the process that receives the log on some replicas. Both ends still call that streaming.
func (p *damageablePatroni) freezeReceivers(t *testing.T, random *rand.Rand) (repair func()) {
	t.Helper()

	for _, replica := range p.drawReplicas(t, random) {
		var pid int
		awaitServers(t, func() error { return p.queryValue(replica, "select pid from pg_stat_wal_receiver", &pid) })

		p.setup.supervisor.freeze(t, replica, pid)
	}

	p.drawBacklog(t, random)

	return nothingToRepair
}

// takeReplicaDown stops or crashes a replica. After a crash, Patroni still lists it as running for some time.
func (p *damageablePatroni) takeReplicaDown(t *testing.T, random *rand.Rand) (repair func()) {
	t.Helper()

	primary := p.awaitPrimary(t)
	replicas := slices.DeleteFunc(slices.Clone(p.All), func(node *foreign.Service) bool { return node == primary })
	replica := drawOneOf(random, replicas...)

	if drawOneOf(random, true, false) {
		t.Logf("replica %s crashes", replica.ID)
		p.crash(replica)
	} else {
		t.Logf("replica %s stops", replica.ID)
		replica.Stop()
	}

	return nothingToRepair
}

func (p *damageablePatroni) pausePatroni(t *testing.T, _ *rand.Rand) (repair func()) {
	t.Helper()

	p.setPause(t, true)

	return func() { p.setPause(t, false) }
}

// setPause pauses or resumes Patroni, and waits until every node knows it.
func (p *damageablePatroni) setPause(t *testing.T, isPaused bool) {
	t.Helper()

	awaitServers(t, func() error {
		_, err := p.callAPI(p.All[0], http.MethodPatch, "/config", fmt.Sprintf(`{"pause": %t}`, isPaused))
		return err
	})

	for _, node := range p.All {
		awaitServers(t, func() error { return p.checkPause(node, isPaused) })
	}
}

func (p *damageablePatroni) checkPause(node *foreign.Service, isPaused bool) error {
	answer, err := p.callAPI(node, http.MethodGet, "/patroni", "")
	if err != nil {
		return err
	}

	var status struct {
		Pause bool `json:"pause"`
	}
	if err = json.Unmarshal([]byte(answer), &status); err != nil {
		return err
	}

	if status.Pause != isPaused {
		return fmt.Errorf("node %s still has pause=%t", node.ID, status.Pause)
	}

	return nil
}

// mistypePortOfLeader hides the leader's API from tidal, although the leader serves.
func (p *damageablePatroni) mistypePortOfLeader(t *testing.T, _ *rand.Rand) (repair func()) {
	t.Helper()

	p.setup.mistakes.nodeWithWrongPort = p.awaitPrimary(t)

	return nothingToRepair
}
