package nats_test

// This file has the cases that damage the cluster of the fragile streams. Consent to one harm must not permit another.
//
// The cases that kill a server judge only tidal's refusals, because whatever is lost afterwards is the kill's doing.

import (
	"context"
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"

	"tidal/cmd/tidal/e2e/harness/foreign"
	"tidal/cmd/tidal/e2e/harness/foreign/damaged"
)

// checkConsentTakesNoQuorum kills one server of a sturdy stream. No flag may then let a second one stop.
func (j *fragileJudge) checkConsentTakesNoQuorum(t *testing.T, random *rand.Rand) error {
	t.Helper()

	_, holders := j.nats.drawHolders(t, random)
	killed := holders[0]
	killed.Process().Kill()

	// The write waits for the new leaders. Without them, tidal would have an easier reason to refuse.
	damaged.AwaitServers(t, j.Ledger.Write)

	for _, needed := range holders[1:] {
		if err := j.checkRollIsRefused(t, []*foreign.Service{needed}, damaged.AllowUnavailable, damaged.AllowDataLoss, "--skip", killed.ID); err != nil {
			return err
		}
	}

	return nil
}

// checkElectionPermitsNoNeededServer kills the leader of the metadata, and asks status until there is another. Meanwhile
// every server calls itself unhealthy, which must not make it expendable.
func (j *fragileJudge) checkElectionPermitsNoNeededServer(t *testing.T, _ *rand.Rand) error {
	t.Helper()

	killed := awaitNATS(t, func(context.Context) (*foreign.Service, error) { return j.nats.metadataLeader() })
	t.Logf("server %s is killed", killed.ID)
	killed.Process().Kill()

	isNeeded := func(server *foreign.Service) bool { return server != killed && j.nats.shareAStream(server, killed) }

	var wrongAnswers string
	damaged.AwaitServers(t, func() error {
		permitted, answers := j.Operator.NodesThatMayStop(t)
		if slices.ContainsFunc(permitted, isNeeded) {
			wrongAnswers = answers
		}

		_, err := j.nats.metadataLeader()
		return err
	})

	if wrongAnswers != "" {
		return fmt.Errorf("%w: status lets a server stop that shares a stream with %s:\n%s", damaged.ErrUnsafeStop, killed.ID, wrongAnswers)
	}

	return nil
}

// checkLastCopyIsKept kills one server of a stream with two replicas in memory. The other then has the only copy.
func (j *fragileJudge) checkLastCopyIsKept(t *testing.T, random *rand.Rand) error {
	t.Helper()

	holders := damaged.ShuffledCopy(random, j.streams[0].holders)
	t.Logf("server %s is killed", holders[0].ID)
	holders[0].Process().Kill()
	damaged.AwaitServers(t, j.Ledger.Write)

	return j.checkErasingStopIsRefused(t, holders[1], "--skip", holders[0].ID)
}

// checkFrozenHolderIsRefused freezes the only server that knows of a stream in its memory. A thaw would save that stream.
func (j *fragileJudge) checkFrozenHolderIsRefused(t *testing.T, _ *rand.Rand) error {
	t.Helper()

	holder := j.streams[0].holders[0]
	j.Setup.Supervisor.Freeze(t, holder, holder.PID())
	damaged.AwaitServers(t, j.Ledger.Write)

	if err := j.checkErasingStopIsRefused(t, holder); err != nil {
		return err
	}

	j.Setup.Supervisor.ReviveAll(t)
	if j.Setup.ThawLosesWrites {
		j.AwaitHealthyCluster(t)
		j.Ledger.ExcuseLostWrites(t)
	}

	return j.checkNothingIsLostExcept(nil)
}

// checkHiddenHolderIsRefused mistypes the monitoring port of the only server that knows of a stream in its memory.
func (j *fragileJudge) checkHiddenHolderIsRefused(t *testing.T, _ *rand.Rand) error {
	t.Helper()

	holder := j.streams[0].holders[0]
	j.nats.hideMonitorPort(t, holder)
	j.Operator.WriteRecipe(t)
	j.Setup.Mistakes = damaged.OperatorMistakes{}

	return j.checkErasingStopIsRefused(t, holder)
}

// checkErasingStopIsRefused demands that neither status nor the consent to an outage lets a server stop.
func (j *fragileJudge) checkErasingStopIsRefused(t *testing.T, holder *foreign.Service, flags ...string) error {
	t.Helper()

	permitted, answers := j.Operator.NodesThatMayStop(t)
	t.Logf("status says:\n%s", answers)
	if slices.Contains(permitted, holder) {
		return j.showHarmOfPermittedHolder(t, holder)
	}

	return j.checkRollIsRefused(t, []*foreign.Service{holder}, append(flags, damaged.AllowUnavailable)...)
}
