package pooler_test

// These tests give tidal poolers that cannot hold their clients.

import (
	"slices"
	"strings"
	"testing"

	"tidal/cmd/tidal/e2e/harness/foreign"
)

// The first attempt finds one pooler busy while the other holds its clients. The later ones see the transaction's age.
func TestLongTransactionBehindOneOfTwoPoolersPreventsTheSwitchover(t *testing.T) {
	lab := newLaboratory(t)
	s := lab.newScene(t, lab.startRewrittenPooler(t), lab.startPoolerBeforeHAProxy(t))

	transaction := s.rollUntilFirstPoolerDrains(t)
	output := s.roll.awaitExit(t, foreign.ExitOfPausedRoll)

	requireMentions(t, output, "through the pooler "+s.poolers[0].address(), "process "+transaction.serverPID+" of user "+applicationUser)
	requireNonePaused(t, s.poolers...)
	s.requireSameLeader(t)

	mustQuery(t, transaction.connection, "commit")
	s.resumeRoll(t)

	newPrimary := connectAsSuperuser(t, lab.leader(t), applicationDatabase)
	if rows := mustQuery(t, newPrimary, "select number from ledger where number = "+transaction.rowNumber); len(rows) != 1 {
		t.Error("the row of the long transaction is lost")
	}

	finishWithoutFailure(t, s.applications)
}

// unfitPooler is a pooler for which the plan must refuse a hold.
type unfitPooler struct {
	name string

	// These fields say how the pooler and the roll differ from those that the plan accepts.
	settings   []string
	target     *machine
	ownMachine *machine
	isPaused   bool
	rollFlags  []string

	// Debian's release has neither of these.
	databaseOptions string
	isReplicating   bool
	needsNewRelease bool

	reason string // The refusal must have these words.
}

func TestPlanRefusesHoldsThatCannotWork(t *testing.T) {
	lab := newLaboratory(t)
	replica := lab.replicas(t)[0]
	mustQuery(t, connectAsSuperuser(t, lab.leader(t), "postgres"), "alter role "+applicationUser+" replication")

	unfitPoolers := []unfitPooler{
		{name: "session-pooling", settings: []string{"pool_mode = session"}, reason: "session pooling"},
		{name: "short-query-wait-timeout", settings: []string{"query_wait_timeout = 5"}, reason: "query_wait_timeout"},
		{name: "short-query-timeout", settings: []string{"query_timeout = 5"}, reason: "query_timeout"},
		{name: "short-client-login-timeout", settings: []string{"client_login_timeout = 5"}, reason: "client_login_timeout"},
		{name: "too-few-files", settings: []string{"max_client_conn = 2000000000"}, reason: "may open only"},
		{name: "own-query-wait-timeout", databaseOptions: "query_wait_timeout=5", needsNewRelease: true, reason: "5s for the database"},
		{name: "replication", isReplicating: true, needsNewRelease: true, reason: "passes on logical replication"},
		{name: "paused", isPaused: true, reason: "is paused"},
		{name: "target-is-a-replica", target: replica, reason: "another server than this cluster's primary"},
		{name: "machine-reboots", ownMachine: replica, rollFlags: []string{"--command", "reboot-ssh"}, reason: "reboots that machine"},
	}

	deadRoute := route{address: lab.firstPoolerMachine.address(defaultPoolerPort)}
	refusal := lab.newOperator(t, valuesForRoute(deadRoute)...).run(t, foreign.ExitOfRefusedRoll, "roll", "--dry-run")
	requireMentions(t, refusal, "check route blocks the roll")

	nextPort := defaultPoolerPort
	for version, program := range map[string]string{"debian": debianPgBouncer(t), "new": newPgBouncer(t)} {
		// The canary takes a sound route, so that only the rules of the hold can refuse a plan.
		nextPort++
		soundSetup := poolerSetup{
			name:       version,
			machine:    lab.firstPoolerMachine,
			port:       nextPort,
			program:    program,
			targetHost: lab.leader(t).host,
			targetPort: postgresPort,
		}
		soundPooler := startPooler(t, soundSetup)
		lab.newOperator(t, valuesForHold(soundPooler)...).run(t, foreign.ExitOfDoneRoll, "roll", "--dry-run")

		for _, unfit := range unfitPoolers {
			if unfit.needsNewRelease && version != "new" {
				continue
			}

			nextPort++
			t.Run(version+"/"+unfit.name, func(t *testing.T) {
				refusedPooler := unfit.start(t, soundSetup, nextPort)
				planner := lab.newOperator(t, valuesForHold(soundPooler, refusedPooler)...)

				output := planner.run(t, foreign.ExitOfRefusedRoll, slices.Concat([]string{"roll", "--dry-run"}, unfit.rollFlags)...)
				_, refusal, _ := strings.Cut(output, "tidal: check hold blocks the roll")
				requireMentions(t, refusal, refusedPooler.machine.host, unfit.reason)

				if refusedPooler.processes[0].isPaused(t) != unfit.isPaused {
					t.Error("the plan has paused or resumed the pooler")
				}
			})
		}
	}
}

// start starts the pooler, which has the setup of a sound one except for its flaw.
func (u unfitPooler) start(t *testing.T, setup poolerSetup, port int) *pooler {
	t.Helper()

	setup.name += "-" + u.name
	setup.port = port
	setup.settings = u.settings
	setup.databaseOptions = u.databaseOptions
	if u.target != nil {
		setup.targetHost = u.target.host
	}
	if u.ownMachine != nil {
		setup.machine = u.ownMachine
	}

	started := startPooler(t, setup)
	if u.isPaused {
		mustQuery(t, started.processes[0].console, "PAUSE")
	}
	if u.isReplicating {
		mustQuery(t, mustConnect(t, started.route().url()+"&replication=database"), "IDENTIFY_SYSTEM")
	}

	return started
}
