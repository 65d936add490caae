package pooler_test

// This file brings a roll of the leader to a chosen step of its handover, and keeps it there.

import (
	"fmt"
	"slices"
	"strconv"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgconn"

	"tidal/cmd/tidal/e2e/harness/foreign"
	"tidal/cmd/tidal/e2e/harness/rig"
)

const (
	// defaultHoldLimit is the limit that the manual promises.
	defaultHoldLimit = 20 * time.Second

	// resumeMargin is the time that a guard may need for its RESUME on a busy machine.
	resumeMargin = 5 * time.Second

	// defaultCacheSeconds is PgBouncer's default for dns_max_ttl.
	defaultCacheSeconds = "15"

	// longDrainLimit leaves the test time to act while a pooler waits for a transaction.
	longDrainLimit = "hold_drain_limit=5s"
)

// scene is one roll of the leader, with an application behind each of the poolers that it holds.
type scene struct {
	lab          *laboratory
	poolers      []*pooler
	operator     *operator
	applications []*application
	formerLeader *machine
	// successor is set if the roll is a switchover to that node.
	successor *machine

	roll *startedCommand
	// heldBy is a moment at which the hold has already begun. It is zero until the test has seen the hold.
	heldBy time.Time
}

func (l *laboratory) newScene(t *testing.T, poolers ...*pooler) *scene {
	t.Helper()
	l.awaitHealthyCluster(t)

	return &scene{
		lab:          l,
		poolers:      poolers,
		operator:     l.newOperator(t, append(valuesForHold(poolers...), longDrainLimit)...),
		applications: l.startApplications(t, poolers...),
		formerLeader: l.leader(t),
	}
}

func (s *scene) startRoll(t *testing.T, flags ...string) {
	t.Helper()

	if s.successor != nil {
		s.roll = s.operator.startSwitchover(t, s.successor, flags...)
		return
	}
	s.roll = s.operator.startRoll(t, slices.Concat([]string{"--only", s.formerLeader.name}, flags)...)
}

// rollUntilHook starts the roll, and returns once it waits in the hook of a flag.
func (s *scene) rollUntilHook(t *testing.T, hookFlag string) hookGate {
	t.Helper()

	gate := newHookGate(t)
	s.startRoll(t, hookFlag, gate.hook())
	gate.awaitRoll(t)

	return gate
}

// openTransaction is a transaction through a pooler that has written a row.
type openTransaction struct {
	connection *pgconn.PgConn
	serverPID  string
	rowNumber  string
}

// rollUntilFirstPoolerDrains returns when the first pooler waits for a transaction, and the others hold their clients.
// The transaction is the last of a chain, so tidal sees only short ones, although the pooler sees no end.
func (s *scene) rollUntilFirstPoolerDrains(t *testing.T) openTransaction {
	t.Helper()

	connection := mustConnect(t, s.poolers[0].route().url())
	gate := s.rollUntilHook(t, "--hook-before-handover")

	transaction := openTransaction{connection: connection, rowNumber: strconv.FormatInt(s.lab.lastRowNumber.Add(1), 10)}
	mustQuery(t, connection, "begin")
	gate.open(t)

	rig.Eventually(t, clusterPatience, func() error {
		mustQuery(t, connection, "commit and chain")
		return s.poolers[0].processes[0].checkHoldState(t, "pausing")
	})
	transaction.serverPID = mustQuery(t, connection, "insert into ledger values ("+transaction.rowNumber+") returning pg_backend_pid()")[0]

	awaitHoldState(t, "held", s.poolers[1:]...)
	s.heldBy = time.Now()

	return transaction
}

// killRollBetweenHoldAndSwitchover leaves all poolers paused, and Patroni without a request.
func (s *scene) killRollBetweenHoldAndSwitchover(t *testing.T) {
	t.Helper()

	transaction := s.rollUntilFirstPoolerDrains(t)
	s.killRoll(t)
	mustQuery(t, transaction.connection, "commit")

	awaitHoldState(t, "held", s.poolers...)
	requireAllPaused(t, s.poolers...)
}

// rollUntilLeaderShutsDown returns in the middle of the switchover, which cannot end until the test lets it.
func (s *scene) rollUntilLeaderShutsDown(t *testing.T) delayedShutdown {
	t.Helper()

	shutdown := delayShutdown(t, s.formerLeader)
	s.startRoll(t)
	shutdown.awaitBeginning(t)

	requireAllPaused(t, s.poolers...)
	s.heldBy = time.Now()

	return shutdown
}

func (s *scene) killRoll(t *testing.T) {
	t.Helper()

	if !s.roll.process.Running() {
		t.Fatal("the roll has ended before the test could kill it")
	}

	s.roll.process.Kill()
}

// awaitEndOfHold requires that all poolers serve again within the limit.
func (s *scene) awaitEndOfHold(t *testing.T) {
	t.Helper()

	awaitNonePaused(t, s.heldBy.Add(defaultHoldLimit+resumeMargin), s.poolers...)
}

func (s *scene) requireSameLeader(t *testing.T) {
	t.Helper()

	if leader := s.lab.leader(t); leader != s.formerLeader {
		t.Fatalf("node %s has taken over from node %s", leader.name, s.formerLeader.name)
	}
}

// awaitNoPoolOnReplicas must precede the restart of the former primary, which would cut such connections anyway.
func (s *scene) awaitNoPoolOnReplicas(t *testing.T) {
	t.Helper()
	const query = "select client_addr from pg_stat_activity where usename = '" + applicationUser + "' and application_name <> 'tidal'"

	for _, replica := range s.lab.replicas(t) {
		connection := connectAsSuperuser(t, replica, "postgres")

		rig.Eventually(t, rig.Patience, func() error {
			if clients := mustQuery(t, connection, query); len(clients) > 0 {
				return fmt.Errorf("the replica %s has connections of the applications from %q", replica.name, clients)
			}

			return nil
		})
	}
}

// resumeRoll requires that `tidal roll resume` finishes the roll.
func (s *scene) resumeRoll(t *testing.T) {
	t.Helper()

	s.lab.awaitHealthyCluster(t)
	s.awaitNoPoolOnReplicas(t)
	s.operator.run(t, foreign.ExitOfDoneRoll, "roll", "resume")
	s.requireFinishedRoll(t)
}

// awaitOrResumeRoll is for a roll that is alive after a fault, and may either finish or pause.
func (s *scene) awaitOrResumeRoll(t *testing.T) {
	t.Helper()

	s.roll.awaitExit(t, foreign.ExitOfDoneRoll, foreign.ExitOfPausedRoll)
	if s.roll.exitCode() == foreign.ExitOfPausedRoll {
		s.resumeRoll(t)
		return
	}

	s.requireFinishedRoll(t)
}

func (s *scene) requireFinishedRoll(t *testing.T) {
	t.Helper()

	requireNonePaused(t, s.poolers...)
	if s.lab.leader(t) == s.formerLeader {
		t.Errorf("node %s still leads after its roll", s.formerLeader.name)
	}

	for _, process := range processesOf(s.poolers) {
		rig.Eventually(t, rig.Patience, func() error {
			if ttl := process.setting(t, "dns_max_ttl"); ttl != defaultCacheSeconds {
				return fmt.Errorf("%s is left with a dns_max_ttl of %s", process.serviceName, ttl)
			}

			return nil
		})
	}
}
