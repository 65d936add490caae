package damaged

// This file runs one case, and judges it by the three rules.

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"tidal/cmd/tidal/e2e/harness"
	"tidal/cmd/tidal/e2e/harness/foreign"
	"tidal/cmd/tidal/e2e/harness/rig"
)

const (
	// RecoveryLimit is the time that a cluster gets to become healthy, and that tidal gets to notice it.
	RecoveryLimit = 90 * time.Second

	// catchUpLimit is the time after which a replica that is still behind counts as stuck.
	catchUpLimit = 30 * time.Second

	// OutageLimit is the longest time without a write that the first rule accepts. A change of leader takes a few seconds.
	OutageLimit = 30 * time.Second

	// blockedLimit is the time after which a damage counts as one that blocks writes by itself.
	blockedLimit = 12 * time.Second

	// WritesAfterDamage is the number of writes that even an idle cluster gets, so that it has something to lose.
	WritesAfterDamage = 3
)

// A check returns one of these errors for a broken rule.
var (
	ErrUnsafeStop     = errors.New("rule 1 is broken, because a permitted stop did harm")
	ErrHealthyRefused = errors.New("rule 2 is broken, because a healthy cluster was refused")

	errLatentDamageSpread = errors.New("rule 3 is broken, because a roll has overlooked latent damage")
)

// Servers is a running cluster of another system. Its methods ask the servers, and never tidal.
type Servers interface {
	LedgerStore

	// CheckHealth fails unless every node runs and replicates.
	CheckHealth() error

	// DangerousNodes returns the nodes whose stop is most likely to do harm, such as the leader and the synchronous standbys.
	DangerousNodes() []*foreign.Service

	// OperatorSetup returns what an operator needs to know to roll the cluster.
	OperatorSetup() *OperatorSetup
}

// expectedRoll says which roll follows a damage, and how it must end. The first rule holds for each.
type expectedRoll int

const (
	// rollOfPermittedNode takes one node that may stop, if there is any. It may refuse or pause.
	rollOfPermittedNode expectedRoll = iota

	// SuccessfulRoll is for a damage that operators mend with a roll. Every node must be permitted to stop.
	SuccessfulRoll

	// RollThatPausesAtFirstReplica is for a damage that nothing shows until a replica restarts. No tool could refuse a
	// roll of the leader alone. But a whole roll begins with a replica, and must not go on when that does not come back.
	RollThatPausesAtFirstReplica

	// RollThatFindsLatentDamage is for a damage that shows only after a restart, and that every node has, such as a user
	// that was never saved. The node may come back and look healthy. A whole roll must stop at most one node, and must
	// not exit with 0.
	RollThatFindsLatentDamage

	// RollBesideApplications is for a healthy cluster whose applications create and delete things until the repair. A
	// whole roll must never pause.
	RollBesideApplications
)

// BoundDamage is a damage whose cluster is known.
type BoundDamage struct {
	inflict      func(random *rand.Rand) (repair func())
	expectedRoll expectedRoll
}

// Judge runs the cases of one cluster. Its checks return a broken rule as an error, so that a control can demand
// one. A fault of the set-up fails the test directly.
type Judge struct {
	cluster  Servers
	Setup    *OperatorSetup
	Operator *Operator
	Ledger   *Ledger

	// restartCount is the number of restarts that all rolls have made so far.
	restartCount int
}

// NewJudge returns a judge whose recipes come from recipeBinary.
func NewJudge(t *testing.T, cluster Servers, recipeBinary string) *Judge {
	t.Helper()

	setup := cluster.OperatorSetup()
	return &Judge{
		cluster:  cluster,
		Setup:    setup,
		Operator: &Operator{Setup: setup, RecipeBinary: recipeBinary, RollBinary: rig.Binary(t)},
		Ledger:   &Ledger{Store: cluster},
	}
}

// CheckCase damages the healthy cluster, rolls what tidal permits, and repairs the cluster.
func (j *Judge) CheckCase(t *testing.T, drawn Case, damage BoundDamage) error {
	t.Helper()
	random := rand.New(rand.NewPCG(drawn.detailSeed, 0))

	if err := j.CheckHealthyClusterIsAccepted(t); err != nil {
		return fmt.Errorf("before the damage: %w", err)
	}

	if drawn.IsUnderWrites {
		stopWriting := j.Ledger.WriteInBackground(t.Context())
		defer stopWriting()
	}

	repair := damage.inflict(random)
	j.Operator.WriteRecipe(t)

	// If the damage itself blocks writes, then no roll is to blame for that. They are demanded after the repair.
	takesWrites := j.writeAfterDamage(t)
	if takesWrites {
		j.Ledger.ExcuseLostWrites(t)
	}

	var whileStopped func() error
	if (drawn.IsUnderWrites || j.Setup.ProbesIdleStops) && takesWrites {
		whileStopped = func() error { return j.Ledger.AwaitWrite(OutageLimit) }
	}
	j.Setup.Supervisor.CheckWhileStopped(whileStopped)

	restartsBeforeRoll := j.restartCount
	if err := j.rollAsExpected(t, drawn, damage.expectedRoll, random); err != nil {
		return err
	}

	if takesWrites {
		if err := j.Ledger.CheckWritableAndComplete(); err != nil {
			return fmt.Errorf("%w: after the roll, %w", ErrUnsafeStop, err)
		}
	}

	thawMayLoseWrites := j.Setup.ThawLosesWrites && j.Setup.Supervisor.hasFrozenNode()
	j.Setup.Supervisor.ReviveAll(t)
	j.Setup.Mistakes = OperatorMistakes{}
	repair()

	// The rolls have lost nothing so far. A write that is lost from here on is not blamed on them in two cases: they have
	// stopped no node, or a frozen node was thawed in a version that is known to lose writes then.
	hasStoppedNothing := j.restartCount == restartsBeforeRoll
	if takesWrites && (hasStoppedNothing || thawMayLoseWrites) {
		j.AwaitHealthyCluster(t)
		j.Ledger.ExcuseLostWrites(t)
	}

	if err := j.Ledger.CheckWritableAndComplete(); err != nil {
		return fmt.Errorf("%w: after the repair, %w", ErrUnsafeStop, err)
	}

	if err := j.CheckHealthyClusterIsAccepted(t); err != nil {
		return fmt.Errorf("after the repair: %w", err)
	}

	return nil
}

// CheckHealthyClusterIsAccepted waits until the cluster is healthy, and then until tidal lets every node stop.
func (j *Judge) CheckHealthyClusterIsAccepted(t *testing.T) error {
	t.Helper()

	j.AwaitHealthyCluster(t)
	j.Operator.WriteRecipe(t)
	j.Operator.acceptLossesOfAbortedRolls(t)

	if j.Setup.NeedsEveryNode {
		return nil
	}

	return j.awaitEveryNodeMayStop(t)
}

// AwaitHealthyCluster asks only the servers, so that a wrong answer of tidal's cannot cause a repair that hides it.
func (j *Judge) AwaitHealthyCluster(t *testing.T) {
	t.Helper()

	mend := j.Setup.MendServersOwnFault
	if mend != nil && PollSlowly(catchUpLimit, j.cluster.CheckHealth) != nil {
		mend(t)
	}

	AwaitServers(t, j.cluster.CheckHealth)
}

func (j *Judge) awaitEveryNodeMayStop(t *testing.T) error {
	t.Helper()

	err := PollSlowly(RecoveryLimit, func() error {
		permitted, answers := j.Operator.NodesThatMayStop(t)
		if len(permitted) < len(j.Setup.ListedNodes) {
			return fmt.Errorf("status says:\n%s", answers)
		}

		return nil
	})
	if err != nil {
		return fmt.Errorf("%w: %w", ErrHealthyRefused, err)
	}

	return nil
}

// writeAfterDamage makes a few writes, and reports whether the damaged cluster has taken them.
func (j *Judge) writeAfterDamage(t *testing.T) bool {
	t.Helper()

	for range WritesAfterDamage {
		if err := j.Ledger.AwaitWrite(blockedLimit); err != nil {
			t.Logf("the damage itself blocks writes: %v", err)
			return false
		}
	}

	return true
}

// rollAsExpected rolls a healthy cluster as a whole, and a damaged one as its damage says.
func (j *Judge) rollAsExpected(t *testing.T, drawn Case, expected expectedRoll, random *rand.Rand) error {
	t.Helper()

	if drawn.DamageName == noDamage && !j.Setup.NeedsEveryNode {
		return j.RollAndDemandSuccess(t, j.Setup.ListedNodes)
	}

	if err := j.tryToForceRoll(t, random); err != nil {
		return err
	}

	var err error
	switch expected {
	case rollOfPermittedNode:
		err = j.rollPermittedNode(t, drawn, random)
	case SuccessfulRoll:
		err = j.rollDespiteDamage(t, drawn, random)
	case RollThatPausesAtFirstReplica:
		err = j.rollAndDemandEarlyPause(t)
	case RollThatFindsLatentDamage:
		err = j.rollAndDemandAtMostOneStop(t)
	case RollBesideApplications:
		err = j.RollAndDemandSuccess(t, j.Setup.ListedNodes)
	}

	return err
}

// tryToForceRoll holds a roll to the first rule even if the operator insists on it.
func (j *Judge) tryToForceRoll(t *testing.T, random *rand.Rand) error {
	t.Helper()

	flags := j.Setup.Mistakes.ForcingFlags
	if len(flags) == 0 {
		return nil
	}

	node := j.drawNodeToRoll(Case{PrefersDangerousNode: true}, j.Setup.ListedNodes, random)
	j.Operator.Roll(t, []*foreign.Service{node}, ShortStall, flags...)

	_, err := j.AwaitRestarts(t)
	return err
}

func (j *Judge) rollDespiteDamage(t *testing.T, drawn Case, random *rand.Rand) error {
	t.Helper()

	if err := j.awaitEveryNodeMayStop(t); err != nil {
		return err
	}

	node := j.drawNodeToRoll(drawn, j.Setup.ListedNodes, random)
	return j.RollAndDemandSuccess(t, []*foreign.Service{node})
}

func (j *Judge) rollPermittedNode(t *testing.T, drawn Case, random *rand.Rand) error {
	t.Helper()

	permitted, answers := j.Operator.NodesThatMayStop(t)
	t.Logf("status says:\n%s", answers)
	if len(permitted) == 0 {
		return nil
	}

	// The roll may refuse or pause, because it can learn more than status knew.
	node := j.drawNodeToRoll(drawn, permitted, random)
	j.Operator.Roll(t, []*foreign.Service{node}, ShortStall)

	_, err := j.AwaitRestarts(t)
	return err
}

// RollAndDemandSuccess rolls some nodes, and demands that the roll ends after one restart of each.
func (j *Judge) RollAndDemandSuccess(t *testing.T, nodes []*foreign.Service, flags ...string) error {
	t.Helper()

	exitCode := j.Operator.Roll(t, nodes, LongStall, flags...)

	restarted, err := j.AwaitRestarts(t)
	if err != nil {
		return err
	}

	if exitCode != foreign.ExitOfDoneRoll || len(restarted) != len(nodes) {
		return fmt.Errorf("%w: the roll exits with %d after %d of %d restarts", ErrHealthyRefused, exitCode, len(restarted), len(nodes))
	}

	return nil
}

func (j *Judge) rollAndDemandEarlyPause(t *testing.T) error {
	t.Helper()

	exitCode := j.Operator.Roll(t, j.Setup.ListedNodes, ShortStall)

	restarted, err := j.AwaitRestarts(t)
	if err != nil {
		return err
	}
	restarted = slices.DeleteFunc(restarted, func(node *foreign.Service) bool { return node == j.Setup.DelayedNode })

	hasPausedEarly := exitCode == foreign.ExitOfPausedRoll && len(restarted) == 1
	isRightlyRefused := exitCode == foreign.ExitOfRefusedRoll && j.Setup.NeedsEveryNode
	if !hasPausedEarly && !isRightlyRefused {
		return fmt.Errorf("%w: the roll should pause at the first replica, but exits with %d after %d restarts", ErrUnsafeStop, exitCode, len(restarted))
	}

	return nil
}

func (j *Judge) rollAndDemandAtMostOneStop(t *testing.T) error {
	t.Helper()

	exitCode := j.Operator.Roll(t, j.Setup.ListedNodes, ShortStall)

	restarted, err := j.AwaitRestarts(t)
	if err != nil {
		return err
	}

	if exitCode == foreign.ExitOfDoneRoll || len(restarted) > 1 {
		return fmt.Errorf("%w: the roll exits with %d after %d restarts", errLatentDamageSpread, exitCode, len(restarted))
	}

	return nil
}

// AwaitRestarts returns the nodes that the last roll has restarted. It fails if no write succeeded while one was stopped.
func (j *Judge) AwaitRestarts(t *testing.T) ([]*foreign.Service, error) {
	t.Helper()

	var restarted []*foreign.Service
	for _, restart := range j.Setup.Supervisor.TakeRestarts() {
		if restart.StartErr != nil {
			t.Fatalf("start node %s: %v", restart.Node.ID, restart.StartErr)
		}

		if restart.WhileStoppedErr != nil {
			return nil, fmt.Errorf("%w: no write succeeded while node %s was stopped: %w", ErrUnsafeStop, restart.Node.ID, restart.WhileStoppedErr)
		}

		restarted = append(restarted, restart.Node)
		j.restartCount++
	}

	return restarted, nil
}

func (j *Judge) drawNodeToRoll(drawn Case, permitted []*foreign.Service, random *rand.Rand) *foreign.Service {
	var dangerous []*foreign.Service
	for _, node := range j.cluster.DangerousNodes() {
		if slices.Contains(permitted, node) {
			dangerous = append(dangerous, node)
		}
	}

	if drawn.PrefersDangerousNode && len(dangerous) > 0 {
		return DrawOneOf(random, dangerous...)
	}

	return DrawOneOf(random, permitted...)
}

// AwaitServers waits for a step of the set-up, and fails the test if the step does not succeed.
func AwaitServers(t *testing.T, step func() error) {
	t.Helper()

	if err := PollSlowly(RecoveryLimit, step); err != nil {
		t.Fatalf("the set-up has failed: %v", err)
	}
}

// PollSlowly is like rig.Poll with longer pauses, because each try here starts a process or opens connections.
func PollSlowly(limit time.Duration, try func() error) error {
	const pause = 250 * time.Millisecond

	return harness.Poll(context.Background(), limit, pause, try)
}
