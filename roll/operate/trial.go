package operate

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"tidal/node/api"
	"tidal/node/client"
	"tidal/node/kit/duration"
	"tidal/node/kit/fault"
	"tidal/node/kit/phrase"
	"tidal/node/kit/poll"
	"tidal/node/rules/trial"
	"tidal/roll/checks"
	"tidal/roll/clusterview"
	"tidal/roll/impact"
	"tidal/roll/plans"
)

// The default trial period is a multiple of --settle, so that a short --settle also shortens the
// trial.
const (
	trialInSettleTimes = 3
	maxDefaultTrial    = 30 * time.Second
)

func defaultTrial(settle time.Duration) time.Duration {
	return min(trialInSettleTimes*settle, maxDefaultTrial)
}

// readUpgradeOptions stores the request's trial period and its wish for a rollback in the options.
func readUpgradeOptions(request Request, o *plans.Options) error {
	sendsBinary := request.binaryFile() != ""
	o.RollbackOnFailure = request.RollbackOnFailure
	if o.RollbackOnFailure && !sendsBinary {
		err := fault.Usagef("%s: --rollback-on-failure needs --binary, because tidal can only take back a binary that it has sent", request.Origin)
		return fault.WithHint(err, "without the flag a failure pauses the roll; to go back, run `tidal roll abort`, put the former release back, and roll again")
	}

	upgrades := sendsBinary || o.Version != ""
	if request.Trial == nil {
		if upgrades {
			o.Trial = defaultTrial(o.Settle)
		}
		return nil
	}

	period, err := duration.Parse(*request.Trial)
	if err != nil || period < 0 {
		return fault.WithHint(fault.Usagef("%s: --trial is %q", request.Origin, *request.Trial), duration.Units)
	}
	// The flag applies even without an upgrade, because a restart command may install a new release.
	o.Trial = period
	return nil
}

// checkTrial finds out whether each node of p would return to its present binary if the new one
// crashed. binaries holds the answers of the nodes.
func checkTrial(ctx context.Context, cl *client.Client, p *plans.Plan, v *clusterview.View, binaries map[string]api.Programs) checks.Check {
	nodesByObstacle := map[string][]string{}
	for _, node := range p.Pick(v) {
		obstacle := "it does not answer"
		if answer, answered := binaries[node.ID]; answered {
			next, err := impact.NextStart(ctx, cl, node.Address)
			obstacle = trialObstacle(&answer, p.Options.TargetOf(node.ID).Binary, next, err)
		}
		if obstacle != "" {
			nodesByObstacle[obstacle] = append(nodesByObstacle[obstacle], node.ID)
		}
	}
	if len(nodesByObstacle) == 0 {
		return checks.Check{Name: checks.Trial, Level: checks.OK, Detail: "each node keeps its old binary installed until the roll ends"}
	}

	// Nodes with the same obstacle are named together. Both lists are sorted, so that the text does not depend on the
	// map's order.
	var obstacles []string
	for obstacle, nodes := range nodesByObstacle {
		slices.Sort(nodes)
		obstacles = append(obstacles, "node "+strings.Join(nodes, ", ")+": "+obstacle)
	}
	slices.Sort(obstacles)
	return failedTrialCheck(&p.Options, phrase.FirstFew(obstacles))
}

// trialObstacle returns the reason why a crash of the wanted binary would not return a node to its
// old one, or "". next and checkErr are the results of impact.NextStart.
func trialObstacle(binaries *api.Programs, wanted string, next api.NextStart, checkErr error) string {
	installedIsWanted := binaries.Installed != nil && binaries.Installed.SHA256 == wanted
	// A node that runs the wanted binary already is on trial, with its old binary installed.
	installedIsForeign := next.Differs && binaries.Running.SHA256 != wanted

	switch {
	case installedIsWanted:
		return "the new binary is installed already"
	case checkErr != nil:
		return "its installed binary could not be checked: " + checkErr.Error()
	case next.Problem != "":
		return "it would stay down with its installed binary: " + next.Problem
	case installedIsForeign:
		return "it would start the installed " + next.Version + ", which is not the binary that it runs"
	}
	return ""
}

// failedTrialCheck returns the check "trial" for a roll without a safe way back. It blocks a roll
// that promises to go back by itself, and is otherwise a warning.
func failedTrialCheck(o *plans.Options, why string) checks.Check {
	check := checks.Check{Name: checks.Trial, Level: checks.Warn, Detail: "a crash of the new binary has no safe way back: " + why}
	if o.RollbackOnFailure {
		check.Level = checks.Block
		check.Hint = "--rollback-on-failure could not keep its promise. Without that flag the roll is allowed, but a node on which the new binary fails may need a login"
	}
	return check
}

// planBinaries is plans.New for a roll that installs binaries. Its plan also restarts a node that
// runs the wanted binary while another file is at its path, as during a trial.
func planBinaries(v *clusterview.View, o plans.Options, binaries map[string]api.Programs) (*plans.Plan, error) {
	// plans.New skips a node that runs the wanted binary, so hide the binary of such a node from it.
	masked := *v
	masked.Nodes = slices.Clone(v.Nodes)
	for i := range masked.Nodes {
		answer, answered := binaries[masked.Nodes[i].ID]
		if answered && !runsAndStarts(&answer, answer.Running.SHA256) {
			masked.Nodes[i].Binary = ""
		}
	}

	p, err := plans.New(&masked, o)
	if err != nil {
		return nil, fault.WithCode(fault.Usage, err)
	}

	// Put the hidden binaries back, because a later rollback learns from this plan what each node ran.
	for i := range p.Nodes {
		node, _ := v.Node(p.Nodes[i].Node)
		p.Nodes[i].Binary = node.Binary
	}
	return p, nil
}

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

	// The journal knows of no failure, but a trial may have failed while no operator was watching, so the nodes are
	// asked.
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
func (t storeCluster) awaitNextStart(ctx context.Context, node clusterview.Node, confirmed bool) error {
	if !node.Live() {
		t.notes.Notef("warning: node %s does not answer: if its process has ended during a trial, it starts with its old binary", node.ID)
		return nil
	}

	return poll.Until(ctx, installWait, retryInterval, func(ctx context.Context) error {
		// A node installs its binary only when it sees the roll's end in the journal, so each error here is retried for
		// a while.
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
