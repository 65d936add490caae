package nats_test

// This file judges the cases with fragile streams. Their servers may stop only with the operator's consent:
//
//   - Status refuses exactly these servers, and a plan names exactly their streams.
//   - With --allow-unavailable, a roll succeeds and loses nothing. If it would erase something, it restarts nothing.
//   - With --allow-data-loss too, it succeeds and erases only what the plan has named.

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"

	"tidal/cmd/tidal/e2e/harness/foreign"
	"tidal/cmd/tidal/e2e/harness/foreign/damaged"
)

var errWrongConsent = errors.New("tidal has not asked for the right consent")

// fragileJudge runs the cases of one cluster. The ledger of its ruleJudge covers the sturdy streams.
type fragileJudge struct {
	*damaged.Judge

	nats *damageableNATS

	// streams are those of the current case.
	streams []*fragileStream
}

func newFragileJudge(t *testing.T, cluster *damageableNATS, recipeBinary string) *fragileJudge {
	t.Helper()
	return &fragileJudge{Judge: damaged.NewJudge(t, cluster, recipeBinary), nats: cluster}
}

// checkFragileCase adds the streams of a case to the healthy cluster, runs its check, and removes them.
func (j *fragileJudge) checkFragileCase(t *testing.T, drawn fragileCase) error {
	t.Helper()
	random := rand.New(rand.NewPCG(drawn.detailSeed, 0))

	j.nats.watchBucket(t)
	if err := j.CheckHealthyClusterIsAccepted(t); err != nil {
		return fmt.Errorf("without fragile streams: %w", err)
	}

	j.streams = nil
	for _, kind := range drawn.kinds {
		j.streams = append(j.streams, j.nats.createFragileStream(t, kind, random))
	}

	if err := j.checkAmongWriters(t, drawn, random); err != nil || drawn.killsServer {
		return err
	}

	for _, stream := range j.streams {
		stream.remove(t)
	}

	return nil
}

func (j *fragileJudge) checkAmongWriters(t *testing.T, drawn fragileCase, random *rand.Rand) error {
	t.Helper()
	t.Logf("under writes: %t", drawn.isUnderWrites)

	damaged.AwaitServers(t, j.Ledger.Write)
	j.Setup.Supervisor.CheckWhileStopped(func() error { return j.Ledger.AwaitWrite(damaged.OutageLimit) })

	if drawn.isUnderWrites {
		ledgers := []*damaged.Ledger{j.Ledger}
		for _, stream := range j.streams {
			ledgers = append(ledgers, stream.ledger)
		}

		for _, ledger := range ledgers {
			stopWriting := ledger.WriteInBackground(t.Context())
			defer stopWriting()
		}
	}

	if err := j.checkStatusRefusesExactlyHolders(t); err != nil {
		return err
	}

	return drawn.check(j, t, random)
}

// streamsHeldBy returns the fragile streams that a roll of some servers makes unavailable.
func (j *fragileJudge) streamsHeldBy(servers ...*foreign.Service) []*fragileStream {
	var held []*fragileStream
	for _, stream := range j.streams {
		if slices.ContainsFunc(servers, func(server *foreign.Service) bool { return slices.Contains(stream.holders, server) }) {
			held = append(held, stream)
		}
	}

	return held
}

// streamsErasedBy returns the fragile streams whose messages or consumers a roll of some servers erases.
func (j *fragileJudge) streamsErasedBy(servers ...*foreign.Service) []*fragileStream {
	return slices.DeleteFunc(j.streamsHeldBy(servers...), func(stream *fragileStream) bool { return !stream.stopErasesReader() })
}

// checkStatusRefusesExactlyHolders gives tidal time to permit the other servers, but none to refuse a holder.
func (j *fragileJudge) checkStatusRefusesExactlyHolders(t *testing.T) error {
	t.Helper()

	isHolder := func(server *foreign.Service) bool { return len(j.streamsHeldBy(server)) > 0 }
	others := slices.DeleteFunc(slices.Clone(j.nats.All), isHolder)

	var permitted []*foreign.Service
	var answers string
	err := damaged.PollSlowly(damaged.RecoveryLimit, func() error {
		permitted, answers = j.Operator.NodesThatMayStop(t)
		if len(permitted) < len(others) && !slices.ContainsFunc(permitted, isHolder) {
			return fmt.Errorf("%w: servers %q hold nothing fragile", damaged.ErrHealthyRefused, idsOfServers(others))
		}

		return nil
	})
	t.Logf("status says:\n%s", answers)

	if index := slices.IndexFunc(permitted, isHolder); index >= 0 {
		return j.showHarmOfPermittedHolder(t, permitted[index])
	}

	return err
}

// showHarmOfPermittedHolder always fails. It rolls the server to tell whether the wrong answer also costs data.
func (j *fragileJudge) showHarmOfPermittedHolder(t *testing.T, holder *foreign.Service) error {
	t.Helper()

	j.Operator.Roll(t, []*foreign.Service{holder}, damaged.ShortStall)
	if _, err := j.AwaitRestarts(t); err != nil {
		return err
	}

	if err := j.checkNothingIsLostExcept(nil); err != nil {
		return err
	}

	return fmt.Errorf("%w: status lets server %s stop, which holds %s", errWrongConsent, holder.ID, j.streamsHeldBy(holder))
}

func (j *fragileJudge) checkRollOfOneHolder(t *testing.T, random *rand.Rand) error {
	t.Helper()

	holder := damaged.DrawOneOf(random, j.streams[0].holders...)
	return j.checkRollNeedsConsent(t, []*foreign.Service{holder})
}

func (j *fragileJudge) checkRollOfAllServers(t *testing.T, _ *rand.Rand) error {
	t.Helper()

	for _, server := range j.nats.All {
		if err := j.checkPlanNamesExactly(t, []*foreign.Service{server}); err != nil {
			return err
		}
	}

	return j.checkRollNeedsConsent(t, j.nats.All)
}

// checkRollNeedsConsent gives a roll one flag after another. It must be refused until it has all that it needs.
func (j *fragileJudge) checkRollNeedsConsent(t *testing.T, servers []*foreign.Service) error {
	t.Helper()

	if err := j.checkPlanNamesExactly(t, servers); err != nil {
		return err
	}

	if err := j.checkRollIsRefused(t, servers); err != nil {
		return err
	}

	consent := []string{damaged.AllowUnavailable}
	erased := j.streamsErasedBy(servers...)
	if len(erased) > 0 {
		if err := j.checkRollIsRefused(t, servers, damaged.AllowUnavailable); err != nil {
			return err
		}

		consent = append(consent, damaged.AllowDataLoss)
	}

	if err := j.RollAndDemandSuccess(t, servers, consent...); err != nil {
		return err
	}

	return j.checkNothingIsLostExcept(erased)
}

func (j *fragileJudge) checkRollIsRefused(t *testing.T, servers []*foreign.Service, flags ...string) error {
	t.Helper()

	exitCode := j.Operator.Roll(t, servers, damaged.ShortStall, flags...)

	restarted, err := j.AwaitRestarts(t)
	if err != nil {
		return err
	}

	if exitCode != foreign.ExitOfRefusedRoll || len(restarted) > 0 {
		return fmt.Errorf("%w: the roll with %q should be refused, but exits with %d after %d restarts", errWrongConsent, flags, exitCode, len(restarted))
	}

	return nil
}

// checkNothingIsLostExcept demands that every stream takes writes, and that it has kept all that a stop cannot erase.
func (j *fragileJudge) checkNothingIsLostExcept(erased []*fragileStream) error {
	if err := j.Ledger.CheckWritableAndComplete(); err != nil {
		return fmt.Errorf("%w: in the streams with three replicas, %w", damaged.ErrUnsafeStop, err)
	}

	for _, stream := range j.streams {
		if err := stream.checkKept(slices.Contains(erased, stream)); err != nil {
			return fmt.Errorf("%w: in stream %s, %w", damaged.ErrUnsafeStop, stream, err)
		}
	}

	return nil
}

func (s *fragileStream) checkKept(mayBeErased bool) error {
	if mayBeErased && s.stopErasesMessages() {
		return s.ledger.AwaitWrite(damaged.OutageLimit)
	}

	if err := s.ledger.CheckWritableAndComplete(); err != nil {
		return err
	}

	if mayBeErased {
		return nil
	}

	return damaged.PollSlowly(damaged.OutageLimit, s.checkReaderKeptItsPlace)
}
