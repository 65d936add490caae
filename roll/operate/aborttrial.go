package operate

import (
	"context"
	"fmt"
	"slices"
	"time"

	"tidal/node/api"
	"tidal/node/kit/fault"
	"tidal/node/kit/poll"
	"tidal/node/rules/trial"
	"tidal/roll"
	"tidal/roll/impact"
)

// installWait is the time that the nodes get after an abort to install the binary that they keep.
const installWait = 10 * time.Second

// binaryFailure returns the reason why the end of the open roll r must not make the nodes install
// the binary that they run on trial, or "". Whatever cannot be found out is such a reason, because
// a later roll can still install the binary.
func (t storeCluster) binaryFailure(ctx context.Context, r *api.Roll) string {
	p, err := PlanOf(r)
	if err != nil || p.Options.Binary == "" {
		return ""
	}
	ctx, cancel := context.WithTimeout(ctx, askTimeout)
	defer cancel()
	if p.Options.Undoes != 0 {
		return t.failureBeforeRollback(ctx, r, p.Options.Undoes)
	}

	if len(nodesOnTrial(r)) == 0 {
		return ""
	}
	if pause := lastReport(r); pause.Failed {
		return "the upgrade has failed: " + pause.Why
	}

	view, err := t.View(ctx)
	if err != nil {
		return "it is unknown whether the new binary has failed a trial: " + err.Error()
	}
	answers, _ := t.Ask(ctx, view) // trialFailure notices a missing answer.
	return trialFailure(r, answers)
}

// failureBeforeRollback is binaryFailure for a rollback, whose abort would put the newer binary back.
func (t storeCluster) failureBeforeRollback(ctx context.Context, rollback *api.Roll, upgradeID uint64) string {
	oldBinaryFailed := func(record api.RollNode) bool {
		return trial.FailedToReturn(rollback.Report, record.Node, record.State)
	}
	if slices.ContainsFunc(rollback.Nodes, oldBinaryFailed) {
		return "" // The newer binary runs at least.
	}

	undone, err := t.Client.Roll(ctx, upgradeID)
	if err != nil {
		return "it is unknown whether the upgrade had failed: " + err.Error()
	}
	if end := lastReport(&undone); end.Failed {
		return "the upgrade had failed: " + end.Why
	}
	return ""
}

// nodesOnTrial returns the nodes that a roll has asked to run its binary on trial.
func nodesOnTrial(r *api.Roll) []string {
	var nodes []string
	for _, record := range r.Nodes {
		if trial.Requested(record.Data) != (trial.Terms{}) {
			nodes = append(nodes, record.Node)
		}
	}
	return nodes
}

// trialFailure describes a trial of roll r that has failed while nobody watched, or returns "".
func trialFailure(r *api.Roll, answers map[string]api.Programs) string {
	for _, node := range nodesOnTrial(r) {
		answer, answered := answers[node]
		failed := answer.FailedTrial
		hasEnded := failed != nil && failed.Roll == r.ID

		switch {
		case !answered:
			return fmt.Sprintf("node %s does not answer, so the new binary may have crashed there", node)
		case hasEnded && failed.Why != trial.StoppedBySignal:
			return fmt.Sprintf("the new binary has failed its trial on node %s: %s", node, failed.Why)
		}
	}
	return ""
}

// checkAborted waits, after an aborted upgrade or rollback, until the nodes have settled which
// binary they start next. It fails if that binary cannot start. A node that is down is not an error
// here, because `tidal status` shows it.
func (t storeCluster) checkAborted(ctx context.Context, r *api.Roll) error {
	p, err := PlanOf(r)
	if err != nil || p.Options.Binary == "" {
		return nil //nolint:nilerr // a plan that cannot be read must not prevent an abort
	}
	view, err := t.View(ctx)
	if err != nil {
		return fmt.Errorf("find out which binaries the nodes start next: %w", err)
	}

	for _, node := range p.Pick(view) {
		// A rollback has installed its binary on all of its nodes, whether it has reached them or not.
		wasChanged := p.Options.Undoes != 0 || slices.Contains(nodesOnTrial(r), node.ID)
		if !wasChanged {
			continue
		}
		if err = t.awaitNextStart(ctx, node, !trial.Withheld(r.Report)); err != nil {
			return fault.WithHint(fault.WithCode(fault.Failed, fmt.Errorf("roll %d has ended, but %w", r.ID, err)),
				"the node's log shows why it cannot install a binary, and `tidal status` shows what is wrong with its files")
		}
	}
	return nil
}

// awaitNextStart waits until the installed binary of a node can start, and warns if it is not the
// running one. If confirmed is set, it also waits for the end of the node's trial.
func (t storeCluster) awaitNextStart(ctx context.Context, node roll.Node, confirmed bool) error {
	if !node.Live() {
		t.notes.Notef("warning: node %s does not answer: if its process has ended during a trial, it starts with its old binary", node.ID)
		return nil
	}

	return poll.Until(ctx, installWait, retryInterval, func(ctx context.Context) error {
		status, err := t.Client.Brief(ctx, node.Address)
		if err != nil {
			return fmt.Errorf("node %s does not answer: %w", node.ID, err)
		}
		if confirmed && status.OnTrial {
			return fmt.Errorf("node %s is on trial: its next start would run its old binary", node.ID)
		}

		next, err := impact.NextStart(ctx, t.Client, node.Address)
		switch {
		case err != nil:
			return fmt.Errorf("it is unknown whether node %s can start again: %w", node.ID, err)
		case next.Problem != "":
			return fmt.Errorf("node %s could not start again: %s", node.ID, next.Problem)
		case next.Differs && status.OnTrial:
			t.notes.Notef("warning: node %s keeps running %s on trial, and starts %s next: `tidal roll rollback` takes it back now", node.ID, status.Version, next.Version)
		}
		return nil
	})
}
