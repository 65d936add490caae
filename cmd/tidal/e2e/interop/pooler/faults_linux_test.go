package pooler_test

// These tests disturb a hold. No pooler may stay paused, no acknowledged row may be lost, and the roll must be able to
// finish. Unless the switchover outlasts the limit, no query may fail either.

import (
	"testing"
	"time"

	"tidal/cmd/tidal/e2e/harness/foreign"
)

// fault is something that goes wrong in a scene.
type fault struct {
	name string
	play func(t *testing.T, s *scene)
}

// playFaults plays each fault in the same laboratory. It stops at a failure, which may have left a pooler paused.
func playFaults(t *testing.T, faults []fault) {
	t.Helper()

	lab := newLaboratory(t)
	poolers := lab.startPoolersOfAllLayouts(t)

	for _, each := range faults {
		hasPassed := t.Run(each.name, func(t *testing.T) { each.play(t, lab.newScene(t, poolers...)) })
		if !hasPassed {
			return
		}
	}
}

func TestKilledRollLeavesNoPoolerPaused(t *testing.T) {
	playFaults(t, []fault{
		{"before-the-hold", killRollBeforeHold},
		{"before-the-switchover", killRollBeforeSwitchover},
		{"during-the-switchover", killRollDuringSwitchover},
		{"after-the-switchover", killRollAfterSwitchover},
		{"without-files", killRollAndExhaustFiles},
	})
}

func TestHoldEndsDespiteKilledGuardsCutLinkAndSlowShutdown(t *testing.T) {
	playFaults(t, []fault{
		{"first-guards-and-roll-killed", killFirstGuardsAndRoll},
		{"both-guards-killed", killBothGuards},
		{"both-guards-killed-without-files", killBothGuardsAndExhaustFiles},
		{"link-cut", cutLinkToPoolers},
		{"resumed-by-somebody-else", resumeByHand},
		{"shutdown-outlasts-the-limit", delayShutdownBeyondLimit},
	})
}

func killRollBeforeHold(t *testing.T, s *scene) {
	t.Helper()

	gate := s.rollUntilHook(t, "--hook-before-handover")
	s.killRoll(t)
	gate.open(t)

	requireNonePaused(t, s.poolers...)
	s.requireSameLeader(t)

	s.resumeRoll(t)
	finishWithoutFailure(t, s.applications)
}

func killRollBeforeSwitchover(t *testing.T, s *scene) {
	t.Helper()

	s.killRollBetweenHoldAndSwitchover(t)

	s.awaitEndOfHold(t)
	s.requireSameLeader(t)

	s.resumeRoll(t)
	finishWithoutFailure(t, s.applications)
}

func killRollDuringSwitchover(t *testing.T, s *scene) {
	t.Helper()

	shutdown := s.rollUntilLeaderShutsDown(t)
	s.killRoll(t)
	shutdown.letFinish(t)

	s.awaitEndOfHold(t)
	s.resumeRoll(t)
	finishWithoutFailure(t, s.applications)
}

func killRollAfterSwitchover(t *testing.T, s *scene) {
	t.Helper()

	gate := s.rollUntilHook(t, "--hook-after-handover")
	s.heldBy = time.Now()
	s.killRoll(t)
	gate.open(t)

	s.awaitEndOfHold(t)
	s.resumeRoll(t)
	finishWithoutFailure(t, s.applications)
}

// Queries fail here, because a pooler without files cannot connect to the new primary either.
func killRollAndExhaustFiles(t *testing.T, s *scene) {
	t.Helper()

	shutdown := s.rollUntilLeaderShutsDown(t)
	s.killRoll(t)
	exhaustFiles(t, s.poolers)
	shutdown.letFinish(t)

	s.awaitEndOfHold(t)
	restoreFileLimits(t, s.poolers)

	for _, each := range s.applications {
		each.finish(t)
	}
	s.resumeRoll(t)
}

// The guards that the roll starts instead get no connection to the console, so only a signal can end this hold.
func killBothGuardsAndExhaustFiles(t *testing.T, s *scene) {
	t.Helper()

	shutdown := s.rollUntilLeaderShutsDown(t)
	exhaustFiles(t, s.poolers)
	killGuards(t, s.poolers, spareGuard, firstGuard)
	shutdown.letFinish(t)

	// Such a guard may be waiting for a connection at the limit, and tries one more for its RESUME.
	const twoConnectionTimeouts = 4 * time.Second
	awaitNonePaused(t, s.heldBy.Add(defaultHoldLimit+twoConnectionTimeouts+resumeMargin), s.poolers...)
	s.roll.awaitOutput(t, "its guard has sent the signal SIGUSR2")
	restoreFileLimits(t, s.poolers)

	awaitHoldState(t, "reconnected", s.poolers...)
	for _, each := range s.applications {
		each.finish(t)
	}
	s.awaitOrResumeRoll(t)
}

// A living roll would replace the guards, so only its death shows that the spare guards work.
func killFirstGuardsAndRoll(t *testing.T, s *scene) {
	t.Helper()

	shutdown := s.rollUntilLeaderShutsDown(t)
	s.killRoll(t)
	killGuards(t, s.poolers, firstGuard)
	shutdown.letFinish(t)

	s.awaitEndOfHold(t)
	s.resumeRoll(t)
	finishWithoutFailure(t, s.applications)
}

func killBothGuards(t *testing.T, s *scene) {
	t.Helper()

	shutdown := s.rollUntilLeaderShutsDown(t)
	killGuards(t, s.poolers, spareGuard, firstGuard)
	shutdown.letFinish(t)

	s.awaitEndOfHold(t)
	s.awaitOrResumeRoll(t)
	finishWithoutFailure(t, s.applications)
}

func cutLinkToPoolers(t *testing.T, s *scene) {
	t.Helper()

	// The link is cut during the hold, which on a busy machine would use up most of the default limit.
	const longestHold = 50 * time.Second
	s.operator = s.lab.newOperator(t, append(valuesForHold(s.poolers...), "hold_limit="+longestHold.String())...)

	shutdown := s.rollUntilLeaderShutsDown(t)
	changeLinkToPoolers(t, s.lab, s.lab.room.network.Cut)
	shutdown.letFinish(t)

	awaitNonePaused(t, s.heldBy.Add(longestHold+resumeMargin), s.poolers...)
	changeLinkToPoolers(t, s.lab, s.lab.room.network.Heal)

	s.awaitOrResumeRoll(t)
	finishWithoutFailure(t, s.applications)
}

// Queries fail here, and the roll must say why.
func resumeByHand(t *testing.T, s *scene) {
	t.Helper()

	shutdown := s.rollUntilLeaderShutsDown(t)
	mustQuery(t, s.poolers[0].processes[0].console, "RESUME")
	shutdown.letFinish(t)

	s.roll.awaitOutput(t, s.poolers[0].address()+" was resumed or restarted during the hold")
	s.roll.awaitExit(t, foreign.ExitOfPausedRoll)
	s.resumeRoll(t)

	for _, each := range s.applications {
		each.finish(t)
	}
}

// changeLinkToPoolers applies a change to both directions between the bastion and each machine with a pooler.
func changeLinkToPoolers(t *testing.T, lab *laboratory, change func(from, to int) error) {
	t.Helper()
	bastion := lab.bastion.networkIndex

	for _, poolerMachine := range []int{lab.firstPoolerMachine.networkIndex, lab.secondPoolerMachine.networkIndex} {
		if err := change(bastion, poolerMachine); err != nil {
			t.Fatal(err)
		}
		if err := change(poolerMachine, bastion); err != nil {
			t.Fatal(err)
		}
	}
}

// Queries may fail here, because the poolers resume while there is no primary.
func delayShutdownBeyondLimit(t *testing.T, s *scene) {
	t.Helper()

	shutdown := s.rollUntilLeaderShutsDown(t)
	s.awaitEndOfHold(t)
	shutdown.letFinish(t)

	awaitHoldState(t, "reconnected", s.poolers...)
	s.awaitOrResumeRoll(t)

	for _, each := range s.applications {
		each.finish(t)
	}
}
