package pooler_test

// If the roll and both guards die, nothing resumes a pooler. Each command that an operator would then try must help.

import (
	"regexp"
	"slices"
	"testing"
)

func TestPoolerWithoutGuardsIsNamedAndFreedByThePrintedCommand(t *testing.T) {
	lab := newLaboratory(t)
	s := lab.newScene(t, lab.startPoolerBeforeHAProxy(t), lab.startPoolerBeforeVirtualAddress(t))

	s.killRollBetweenHoldAndSwitchover(t)
	killGuards(t, s.poolers, spareGuard, firstGuard)

	status := s.operator.run(t, exitOfDegradedStatus, "status")
	commands := requireAdviceForPausedPoolers(t, status, s.poolers)

	// The resumed roll would wait for the applications' route, so the test ends it in order to try the abort.
	s.roll = s.operator.start(t, "roll", "resume")
	resumption := s.roll.awaitOutput(t, "roll 1 is run by")
	s.killRoll(t)

	abortion := s.operator.run(t, exitOfSuccess, "roll", "abort")

	for _, output := range []string{resumption, abortion} {
		if !slices.Equal(requireAdviceForPausedPoolers(t, output, s.poolers), commands) {
			t.Errorf("the output has other commands than %q:\n%s", commands, output)
		}
	}

	requireAllPaused(t, s.poolers...)
	for _, command := range commands {
		s.operator.startProgram(t, "sh", "-c", command).awaitExit(t, exitOfSuccess)
	}

	requireNonePaused(t, s.poolers...)
	s.requireSameLeader(t)
	finishWithoutFailure(t, s.applications)
}

// requireAdviceForPausedPoolers requires that an output names each pooler, and returns its commands that end with RESUME.
func requireAdviceForPausedPoolers(t *testing.T, output string, poolers []*pooler) []string {
	t.Helper()

	for _, each := range poolers {
		requireMentions(t, output, each.address()+" is paused")
	}

	var commands []string
	for _, match := range regexp.MustCompile("`(ssh [^`]*RESUME)`").FindAllStringSubmatch(output, -1) {
		commands = append(commands, match[1])
	}

	slices.Sort(commands)
	return slices.Compact(commands)
}
