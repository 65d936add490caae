package operate

import (
	"context"
	"slices"
	"strings"
	"time"

	"tidal/node/api"
	"tidal/node/client"
	"tidal/node/kit/duration"
	"tidal/node/kit/fault"
	"tidal/node/kit/phrase"
	"tidal/roll"
	"tidal/roll/checkname"
	"tidal/roll/impact"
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
func readUpgradeOptions(request Request, o *roll.Options) error {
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
func checkTrial(ctx context.Context, cl *client.Client, p *roll.Plan, v *roll.View, binaries map[string]api.Programs) roll.Check {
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
		return roll.Check{Name: checkname.Trial, Level: roll.OK, Detail: "each node keeps its old binary installed until the roll ends"}
	}

	var obstacles []string
	for obstacle, nodes := range nodesByObstacle {
		slices.Sort(nodes)
		obstacles = append(obstacles, "node "+strings.Join(nodes, ", ")+": "+obstacle)
	}
	slices.Sort(obstacles)
	return failedTrialCheck(&p.Options, phrase.FirstFew(obstacles))
}

// trialObstacle returns the reason why a crash of the wanted binary would not return a node to its
// old one, or "". next and checkErr are the results of harm.NextStart.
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
func failedTrialCheck(o *roll.Options, why string) roll.Check {
	check := roll.Check{Name: checkname.Trial, Level: roll.Warn, Detail: "a crash of the new binary has no safe way back: " + why}
	if o.RollbackOnFailure {
		check.Level = roll.Block
		check.Hint = "--rollback-on-failure could not keep its promise. Without that flag the roll is allowed, but a node on which the new binary fails may need a login"
	}
	return check
}

// planBinaries is roll.NewPlan for a roll that installs binaries. Its plan also restarts a node that
// runs the wanted binary while another file is at its path, as during a trial.
func planBinaries(v *roll.View, o roll.Options, binaries map[string]api.Programs) (*roll.Plan, error) {
	// NewPlan skips a node that runs the wanted binary, so hide the binary of such a node from it.
	masked := *v
	masked.Nodes = slices.Clone(v.Nodes)
	for i := range masked.Nodes {
		answer, answered := binaries[masked.Nodes[i].ID]
		if answered && !runsAndStarts(&answer, answer.Running.SHA256) {
			masked.Nodes[i].Binary = ""
		}
	}

	p, err := roll.NewPlan(&masked, o)
	if err != nil {
		return nil, fault.WithCode(fault.Usage, err)
	}

	// A rollback learns from the plan what each node ran.
	for i := range p.Nodes {
		node, _ := v.Node(p.Nodes[i].Node)
		p.Nodes[i].Binary = node.Binary
	}
	return p, nil
}
