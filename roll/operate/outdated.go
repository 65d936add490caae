package operate

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"tidal/node/kit/fault"
	"tidal/node/kit/poll"
	"tidal/node/kit/shelltext"
	"tidal/roll"
	"tidal/roll/impact"
)

// outdated tells whether the file or the installed binary of a tidal node differs from what it runs.
// isUpgrade leaves the binary out, because a node installs that of an upgrade only after the roll.
func (t storeCluster) outdated(ctx context.Context, node string, isUpgrade bool) (roll.Outdated, error) {
	ctx, cancel := context.WithTimeout(ctx, 2*poll.AnswerTime)
	defer cancel()

	address, err := t.addressOf(ctx, node)
	if err != nil {
		return roll.Outdated{}, err
	}
	local, err := t.Client.LocalStatus(ctx, address)
	switch {
	case err != nil:
		return roll.Outdated{}, err
	case local.ConfigProblem != "":
		return roll.Outdated{}, fmt.Errorf("its file is unusable: %s", local.ConfigProblem)
	case len(local.ConfigChanged) > 0:
		return roll.Outdated{Why: "its file differs from its running configuration in " + strings.Join(local.ConfigChanged, ", ")}, nil
	case isUpgrade || local.OnTrial:
		return roll.Outdated{}, nil
	}

	next := local.NextStart
	if next == nil || next.Pending {
		checked, checkErr := impact.NextStart(ctx, t.Client, address)
		if checkErr != nil {
			return roll.Outdated{}, checkErr
		}
		next = &checked
	}
	if next.Problem != "" {
		return roll.Outdated{}, fmt.Errorf("its installed binary is unusable: %s", next.Problem)
	}
	if next.Differs {
		return roll.Outdated{Why: "it runs another binary than the one that is installed at " + next.Path}, nil
	}
	return roll.Outdated{}, nil
}

func (t storeCluster) addressOf(ctx context.Context, node string) (string, error) {
	status, err := t.Client.Status(ctx)
	if err != nil {
		return "", err
	}
	for _, member := range status.Members {
		if member.Node == node && member.Lease != nil {
			return member.Lease.Address, nil
		}
	}
	return "", fmt.Errorf("node %s has no lease", node)
}

// outdatedIn returns the function that tells a roll whether a node is outdated. With --if outdated, the
// operator may have made the change a moment ago, so the function first gives the node time to notice it.
func (g recipeCluster) outdatedIn(p *roll.Plan) func(context.Context, string) (roll.Outdated, error) {
	if p.Options.If != roll.ConditionOutdated {
		return g.Outdated
	}

	began := time.Now()
	return func(ctx context.Context, node string) (roll.Outdated, error) {
		if err := g.AwaitNotice(ctx, node, began); err != nil {
			return roll.Outdated{}, err
		}
		return g.Outdated(ctx, node)
	}
}

// procedureNotes tells the operator before a roll of a change that this roll cannot apply.
func (g recipeCluster) procedureNotes(ctx context.Context, nodes []roll.Node) []string {
	// Such a change concerns the primary in any case.
	at := slices.IndexFunc(nodes, func(n roll.Node) bool { return n.Role == roll.RoleLeader && n.SystemRole != "" })
	if at < 0 || !g.KnowsOutdated() {
		return nil
	}

	outdated, err := g.Outdated(ctx, nodes[at].ID)
	if err != nil || outdated.Procedure == "" {
		return nil
	}
	return []string{fmt.Sprintf("Node %s is outdated: %s.", nodes[at].ID, outdated.Why), outdated.Procedure + "."}
}

// checkNoneOutdated fails a finished roll with --if outdated, unless all its nodes are known to be up to date.
func checkNoneOutdated(p *roll.Plan, report *roll.Report) error {
	if p.Options.If != roll.ConditionOutdated || report == nil {
		return nil
	}

	var names []string
	for _, n := range report.Outdated {
		if slices.Contains(p.Rolled(), n.Node) {
			names = append(names, n.Node)
		}
	}
	if len(names) == 0 {
		return nil
	}
	err := fmt.Errorf("roll %d is done, but the change is not known to be in effect on %s", report.Roll, strings.Join(names, ", "))
	return fault.WithHint(fault.WithCode(fault.Failed, err), "`tidal status --cluster "+shelltext.Quote(p.Cluster)+"` shows why these nodes are outdated")
}
