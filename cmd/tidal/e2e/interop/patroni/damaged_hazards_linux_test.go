package patroni_test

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
	"tidal/cmd/tidal/e2e/harness/foreign/damaged"
)

func patroniHazards(version patroniVersion) damaged.Table[patroniLayout, *damageablePatroni] {
	hasTLS := func(layout patroniLayout) bool { return layout.canSpareNode() && layout.hasPostgresTLS }
	canRoll := patroniLayout.canSpareNode

	table := damaged.Table[patroniLayout, *damageablePatroni]{
		DrawLayout: version.drawLayout,
		Start:      version.start,
		Damages: []damaged.Damage[patroniLayout, *damageablePatroni]{
			{Name: "password-expired-but-streaming", Inflict: (*damageablePatroni).expirePassword},
			{Name: "password-expired-and-disconnected", Inflict: (*damageablePatroni).expirePasswordAndDisconnect},
			{Name: "password-changed-but-streaming", Inflict: (*damageablePatroni).changePassword, ExpectedRoll: damaged.RollThatPausesAtFirstReplica},
			{Name: "password-changed-and-disconnected", Inflict: (*damageablePatroni).changePasswordAndDisconnect},
			{Name: "replay-paused", Inflict: (*damageablePatroni).pauseReplay},
			{Name: "replay-held-by-query", Inflict: (*damageablePatroni).holdReplayWithQuery},
			{Name: "receiver-frozen", Inflict: (*damageablePatroni).freezeReceivers},
			{Name: "replica-down", Inflict: (*damageablePatroni).takeReplicaDown},
			{Name: "patroni-paused", Inflict: (*damageablePatroni).pausePatroni},
			{Name: "wrong-port-of-leader", Inflict: (*damageablePatroni).mistypePortOfLeader},
			{Name: "host-rule-never-saved", Inflict: (*damageablePatroni).addUnsavedHostRule, Needs: canRoll, ExpectedRoll: damaged.RollThatFindsLatentDamage},
			{Name: "setting-overridden-at-next-start", Inflict: (*damageablePatroni).overrideSetting, Needs: canRoll, ExpectedRoll: damaged.RollThatFindsLatentDamage},
			{Name: "data-erased-at-next-start", Inflict: (*damageablePatroni).eraseDataAtNextStart, Needs: canRoll, ExpectedRoll: damaged.RollThatFindsLatentDamage},
			{Name: "replicas-locked-out-at-next-start", Inflict: (*damageablePatroni).lockReplicasOut, Needs: canRoll, ExpectedRoll: damaged.RollThatFindsLatentDamage},
			{Name: "settings-file-broken", Inflict: (*damageablePatroni).breakSettingsFile, Needs: canRoll, ExpectedRoll: damaged.RollThatFindsLatentDamage},
			{Name: "certificate-expired-in-file", Inflict: (*damageablePatroni).installExpiredCertificate, Needs: hasTLS, ExpectedRoll: damaged.RollThatFindsLatentDamage},
			{Name: "busy-applications", Inflict: (*damageablePatroni).runApplications, Needs: canRoll, ExpectedRoll: damaged.RollBesideApplications},
		},
	}

	// Dependants make each case slower, so only the damages that concern them share a cluster with them.
	for i, damage := range table.Damages {
		table.Damages[i] = patroniDamageFor(damage, false)
	}
	for _, damage := range damagesAroundPatroniLeader() {
		table.Damages = append(table.Damages, patroniDamageFor(damage, true))
	}

	return table
}

// patroniDamageFor limits a damage to the layouts with or without dependants, and makes it tell the cluster when it lasts.
func patroniDamageFor(damage damaged.Damage[patroniLayout, *damageablePatroni], hasDependants bool) damaged.Damage[patroniLayout, *damageablePatroni] {
	limited := damage
	limited.Needs = func(layout patroniLayout) bool { return layout.hasDependants == hasDependants && damage.Fits(layout) }

	limited.Inflict = func(p *damageablePatroni, t *testing.T, random *rand.Rand) func() { //nolint:thelper // The table sets the order.
		p.isDamaged = true
		repair := damage.Inflict(p, t, random)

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

	replicas := damaged.ShuffledCopy(random, p.promptReplicas(p.awaitPrimary(t)))
	count := damaged.DrawOneOf(random, 1, len(replicas))

	for _, replica := range replicas[:count] {
		t.Logf("the damage is done to replica %s", replica.ID)
	}

	return replicas[:count]
}

// drawBacklog sometimes writes so much log that a replica which misses it exceeds every usual limit of lag.
func (p *damageablePatroni) drawBacklog(t *testing.T, random *rand.Rand) {
	t.Helper()

	if damaged.DrawOneOf(random, true, false) {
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

		damaged.AwaitServers(t, func() error {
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
		damaged.AwaitServers(t, func() error { return p.execute(replica, "select pg_wal_replay_pause()") })
	}

	p.drawBacklog(t, random)

	return func() {
		for _, replica := range replicas {
			// The roll may have promoted the replica, and a primary refuses this function.
			damaged.AwaitServers(t, func() error { return p.execute(replica, "select pg_wal_replay_resume() where pg_is_in_recovery()") })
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
		damaged.AwaitServers(t, func() error { return p.checkCondition(replica, "exists (select from pg_locks where not granted)") })
	}

	p.drawBacklog(t, random)

	return endQueries
}

// freezeReceivers suspends the process that receives the log on some replicas. Both ends still call that streaming.
func (p *damageablePatroni) freezeReceivers(t *testing.T, random *rand.Rand) (repair func()) {
	t.Helper()

	for _, replica := range p.drawReplicas(t, random) {
		var pid int
		damaged.AwaitServers(t, func() error { return p.queryValue(replica, "select pid from pg_stat_wal_receiver", &pid) })

		p.setup.Supervisor.Freeze(t, replica, pid)
	}

	p.drawBacklog(t, random)

	return damaged.NothingToRepair
}

// takeReplicaDown stops or crashes a replica. After a crash, Patroni still lists it as running for some time.
func (p *damageablePatroni) takeReplicaDown(t *testing.T, random *rand.Rand) (repair func()) {
	t.Helper()

	primary := p.awaitPrimary(t)
	replicas := slices.DeleteFunc(slices.Clone(p.All), func(node *foreign.Service) bool { return node == primary })
	replica := damaged.DrawOneOf(random, replicas...)

	if damaged.DrawOneOf(random, true, false) {
		t.Logf("replica %s crashes", replica.ID)
		p.crash(replica)
	} else {
		t.Logf("replica %s stops", replica.ID)
		replica.Stop()
	}

	return damaged.NothingToRepair
}

func (p *damageablePatroni) pausePatroni(t *testing.T, _ *rand.Rand) (repair func()) {
	t.Helper()

	p.setPause(t, true)

	return func() { p.setPause(t, false) }
}

// setPause pauses or resumes Patroni, and waits until every node knows it.
func (p *damageablePatroni) setPause(t *testing.T, isPaused bool) {
	t.Helper()

	damaged.AwaitServers(t, func() error {
		_, err := p.callAPI(p.All[0], http.MethodPatch, "/config", fmt.Sprintf(`{"pause": %t}`, isPaused))
		return err
	})

	for _, node := range p.All {
		damaged.AwaitServers(t, func() error { return p.checkPause(node, isPaused) })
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

	p.setup.Mistakes.NodeWithWrongPort = p.awaitPrimary(t)

	return damaged.NothingToRepair
}
