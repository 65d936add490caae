package pooler_test

// These tests run `tidal switchover` behind PgBouncer and HAProxy, also to successors that break once they lead.

import (
	"fmt"
	"net/http"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"tidal/cmd/tidal/e2e/harness/foreign"
	"tidal/cmd/tidal/e2e/harness/rig"
	"tidal/cmd/tidal/e2e/tier"
)

func (o *operator) startSwitchover(t *testing.T, successor *machine, flags ...string) *startedCommand {
	t.Helper()
	o.lab.awaitHealthyCluster(t)

	return o.start(t, slices.Concat([]string{"switchover", "--yes", "--to", successor.name}, flags)...)
}

func (l *laboratory) newSwitchoverScene(t *testing.T, poolers ...*pooler) *scene {
	t.Helper()

	s := l.newScene(t, poolers...)
	s.successor = l.replicas(t)[0]
	return s
}

func TestSwitchoversToChosenNodesFailNoQuery(t *testing.T) {
	lab := newLaboratory(t)
	held := lab.startPoolerBeforeHAProxy(t)
	s := lab.newScene(t, held)
	s.operator.copyHooksFromManual(t, "master_direct")
	bench := s.operator.startPgbench(t, held.route())

	for round := range tier.Pick(t, 3, 20, 20) {
		successor := lab.replicas(t)[round/2%2]
		output := s.operator.startSwitchover(t, successor).awaitExit(t, foreign.ExitOfDoneRoll)

		if leader := lab.leader(t); leader != successor {
			t.Fatalf("node %s leads after a switchover to %s:\n%s", leader.name, successor.name, output)
		}
		requireNonePaused(t, held)
	}

	output := s.operator.run(t, exitOfSuccess, "switchover", "--yes", "--to", lab.leader(t).name)
	requireMentions(t, output, "leads already")

	// pgbench names each client that it gives up, and ends when it has none left.
	if printed := mustReadFile(t, bench.outputPath); !bench.process.Running() || strings.Contains(printed, "abort") || !strings.Contains(printed, "progress") {
		t.Errorf("pgbench has lost a client, or has never run:\n%s", printed)
	}
	finishWithoutFailure(t, s.applications)
}

// startPgbench commits transactions of several statements until the test ends.
func (o *operator) startPgbench(t *testing.T, way route) *startedCommand {
	t.Helper()

	script := o.lab.room.path("pgbench.sql")
	foreign.WriteFile(t, script, "begin;\nselect txid_current();\nselect count(*) from ledger where number = 1;\ncommit;\n", 0o644)

	return o.startProgram(t, foreign.Tool(t, "pgbench"), "--no-vacuum", "--client=4", "--rate=20", "--time=3600", "--progress=5", "--file="+script, way.url())
}

func TestKilledSwitchoverLeavesOneLeaderAndNoPoolerPaused(t *testing.T) {
	lab := newLaboratory(t)
	held := lab.startPoolerBeforeHAProxy(t)

	for _, each := range []fault{
		{"before-the-hold", killRollBeforeHold},
		{"before-the-switchover", killRollBeforeSwitchover},
		{"during-the-switchover", killRollDuringSwitchover},
		{"after-the-switchover", killRollAfterSwitchover},
		{"interrupted", interruptDuringSwitchover},
	} {
		hasPassed := t.Run(each.name, func(t *testing.T) {
			s := lab.newSwitchoverScene(t, held)
			each.play(t, s)
			lab.requireOnlyLeader(t, s.successor)
		})
		if !hasPassed {
			return
		}
	}
}

// Ctrl-C lets the handover end, so the command must not warn of the poolers.
func interruptDuringSwitchover(t *testing.T, s *scene) {
	t.Helper()

	shutdown := s.rollUntilLeaderShutsDown(t)
	if err := s.roll.process.Signal(os.Interrupt); err != nil {
		t.Fatal(err)
	}
	shutdown.letFinish(t)

	output := s.roll.awaitExit(t, foreign.ExitOfPausedRoll)
	requireNonePaused(t, s.poolers...)
	for line := range strings.Lines(output) {
		if strings.Contains(line, "warning") && strings.Contains(line, "pooler") {
			t.Errorf("a false alarm: %s", line)
		}
	}

	s.resumeRoll(t)
	finishWithoutFailure(t, s.applications)
}

func (l *laboratory) requireOnlyLeader(t *testing.T, wanted *machine) {
	t.Helper()

	for _, node := range l.nodes {
		if _, err := askPatroni(node, "/primary"); (err == nil) != (node == wanted) {
			t.Errorf("node %s should be the only primary, but node %s answers: %v", wanted.name, node.name, err)
		}
	}
}

func TestSuccessorThatBreaksOnceItLeadsIsTakenBack(t *testing.T) {
	lab := newLaboratory(t)
	held := lab.startPoolerBeforeHAProxy(t)

	for _, each := range []fault{
		{"former-leader-is-not-admitted", refuseToStrandFormerLeader},
		{"route-does-not-follow", switchToNodeThatBalancerAvoids},
		{"killed-during-the-return", killSwitchoverDuringReturn},
		{"promotion-hangs-in-a-roll", rollToHangingPromotion},
		{"promotion-could-end-in-the-return", letPromotionEndDuringReturn},
		{"read-only-after-the-hold", makeSuccessorReadOnlyAfterHold},
	} {
		hasPassed := t.Run(each.name, func(t *testing.T) {
			s := lab.newSwitchoverScene(t, held)

			// The longest hold leaves a busy machine the time for both ways.
			s.operator = lab.newOperator(t, append(valuesForHold(held), "hold_limit=50s", "handover_limit=12s")...)
			each.play(t, s)

			requireNonePaused(t, held)
			lab.requireOnlyLeader(t, s.formerLeader)
		})
		if !hasPassed {
			return
		}
	}
}

// awaitReturn requires a pause that blames the successor, and ends the roll.
func (s *scene) awaitReturn(t *testing.T, failed *machine, cause string) {
	t.Helper()

	output := s.roll.awaitExit(t, foreign.ExitOfPausedRoll)
	t.Log(output)
	requireMentions(t, output, "node "+failed.name+" did not serve", cause, "returned the leadership to "+s.formerLeader.name+", which serves again")
	s.operator.run(t, exitOfSuccess, "roll", "abort")
}

// All members have the same rules here, which list only the present replicas.
func refuseToStrandFormerLeader(t *testing.T, s *scene) {
	t.Helper()

	rules := "host all all all scram-sha-256\n"
	for _, replica := range s.lab.replicas(t) {
		rules += "host replication replicator " + replica.host + "/32 scram-sha-256\n"
	}
	for _, node := range s.lab.nodes {
		path := node.path("data/pg_hba.conf")
		original := mustReadFile(t, path)
		overwrite(t, path, rules)
		defer overwrite(t, path, original)
	}

	output := s.operator.startSwitchover(t, s.successor).awaitExit(t, foreign.ExitOfRefusedRoll)
	requireMentions(t, output, "does not admit "+s.formerLeader.name+" for replication", s.formerLeader.host)
}

// overwrite keeps the owner of a file.
func overwrite(t *testing.T, path, text string) {
	t.Helper()

	if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
}

// avoid keeps the writers away from a node until the test ends.
func (h *haproxy) avoid(t *testing.T, node *machine) {
	t.Helper()

	socat := rig.Foreign(t, "socat")
	setState := func(state string) {
		order := fmt.Sprintf("echo set server master_direct/%s state %s | %s - %s", node.name, state, socat, h.machine.pathFromOutside(haproxySocketPath))
		mustRun(t, "sh", "-c", order)
	}
	setState("maint")
	t.Cleanup(func() { setState("ready") })
}

// The successor acknowledges writes of the canary, which bypasses the balancer. The roll would report their loss.
func switchToNodeThatBalancerAvoids(t *testing.T, s *scene) {
	t.Helper()

	gate := s.rollUntilHook(t, "--hook-before-handover")
	s.lab.haproxy.avoid(t, s.successor)
	gate.open(t)

	s.awaitReturn(t, s.successor, "the applications' route")
	finishWithoutFailure(t, s.applications)
}

func killSwitchoverDuringReturn(t *testing.T, s *scene) {
	t.Helper()

	gate := s.rollUntilHook(t, "--hook-after-handover")
	s.lab.haproxy.avoid(t, s.successor)
	awaitSlowly(t, func() error {
		_, err := askPatroni(s.successor, "/primary")
		return err
	})
	shutdown := delayShutdown(t, s.successor)
	gate.open(t)

	shutdown.awaitBeginning(t)
	s.killRoll(t)
	shutdown.letFinish(t)

	awaitNonePaused(t, time.Now().Add(defaultHoldLimit+resumeMargin), s.poolers...)
	s.operator.run(t, exitOfSuccess, "roll", "abort")
	finishWithoutFailure(t, s.applications)
}

// Queries fail here, because the pooler has resumed. The rows that the successor has acknowledged by then must survive.
func makeSuccessorReadOnlyAfterHold(t *testing.T, s *scene) {
	t.Helper()

	gate := s.rollUntilHook(t, "--hook-after-handover")
	awaitNonePaused(t, time.Now().Add(clusterPatience), s.poolers...)
	s.applications[0].awaitSteadySuccess(t)

	changeSetting := func(change string) {
		connection := connectAsSuperuser(t, s.successor, "postgres")
		mustQuery(t, connection, "alter system "+change)
		mustQuery(t, connection, "select pg_reload_conf()")
	}
	changeSetting("set default_transaction_read_only = on")
	gate.open(t)

	s.awaitReturn(t, s.successor, "the canary is failing")
	s.applications[0].finish(t)

	s.lab.awaitHealthyCluster(t)
	changeSetting("reset default_transaction_read_only")
}

// hangPromotion returns the file without which the promotion of a replica goes on. The archive still answers the question
// for a timeline's history, so tidal's trial of the command passes.
func (l *laboratory) hangPromotion(t *testing.T, replica *machine) (obstacle string) {
	t.Helper()

	const command = "case %f in *.history) ;; *) while [ -e ../archive-hangs ]; do sleep 0.2; done ;; esac; exit 1"
	l.setRestoreCommand(t, command)

	obstacle = replica.path("archive-hangs")
	foreign.WriteFile(t, obstacle, "", 0o644)
	t.Cleanup(func() { _ = os.Remove(obstacle) })
	return obstacle
}

func rollToHangingPromotion(t *testing.T, s *scene) {
	t.Helper()

	preferred := s.lab.nodeThatRollPrefers(s.formerLeader)
	s.lab.hangPromotion(t, preferred)

	s.successor = nil
	s.startRoll(t)
	s.awaitReturn(t, preferred, "its promotion waits for its restore_command")
	finishWithoutFailure(t, s.applications)
}

// The archive answers again just before the successor's shutdown. A promotion then would take writes that nobody else gets.
func letPromotionEndDuringReturn(t *testing.T, s *scene) {
	t.Helper()

	s.lab.awaitHealthyCluster(t)
	obstacle := s.lab.hangPromotion(t, s.successor)
	const promotedLine = "database system is ready to accept connections"
	promotionsBefore := strings.Count(mustReadFile(t, s.successor.path("patroni.log")), promotedLine)

	s.startRoll(t)
	rig.Eventually(t, clusterPatience, func() error { return s.successor.run("pgrep", "--runstates", "T", "--full", "^postgres: .*startup") })
	if err := os.Remove(obstacle); err != nil {
		t.Fatal(err)
	}

	s.awaitReturn(t, s.successor, "its promotion waits for its restore_command")
	finishWithoutFailure(t, s.applications)
	if strings.Count(mustReadFile(t, s.successor.path("patroni.log")), promotedLine) != promotionsBefore {
		t.Error("the successor was promoted after tidal's last look")
	}
}

// nodeThatRollPrefers returns the first node of the recipe that is not the leader.
func (l *laboratory) nodeThatRollPrefers(leader *machine) *machine {
	return l.nodes[slices.IndexFunc(l.nodes, func(node *machine) bool { return node != leader })]
}

func (l *laboratory) setRestoreCommand(t *testing.T, command string) {
	t.Helper()

	change := fmt.Sprintf(`{"postgresql": {"recovery_conf": {"restore_command": %q}}}`, command)
	request, err := http.NewRequestWithContext(t.Context(), http.MethodPatch, "http://"+l.leader(t).address(patroniPort)+"/config", strings.NewReader(change))
	if err != nil {
		t.Fatal(err)
	}
	response, err := (&http.Client{Transport: &http.Transport{DisableKeepAlives: true}}).Do(request)
	if err != nil {
		t.Fatal(err)
	}
	defer response.Body.Close()

	for _, replica := range l.replicas(t) {
		awaitSlowly(t, func() error {
			if loaded := mustQuery(t, connectAsSuperuser(t, replica, "postgres"), "show restore_command")[0]; loaded != command {
				return fmt.Errorf("node %s has the restore_command %q", replica.name, loaded)
			}
			return nil
		})
	}
}
