package roll

import (
	"context"
	"encoding/json"
	"fmt"
	"maps"
	"slices"

	"tidal/node/api"
	"tidal/roll/checkname"
	"tidal/roll/internal/facts"
)

// An abort mends nothing. So what a node has lost in its comparison counts until the node has it again, or until somebody
// accepts the loss.

// EarlierLossHint says how to go on after an EarlierLoss.
const EarlierLossHint = "give it back, and mend the cause on the other nodes too; if the loss is intended, `tidal roll abort --accept-loss` accepts it"

// History reads the rolls of a journal. The id 0 means the newest one.
type History interface {
	Roll(ctx context.Context, id uint64) (api.Roll, error)
}

// EarlierLoss is what a node has lost in a roll that was aborted, and still lacks.
type EarlierLoss struct {
	Node string
	// Text is a sentence that names the node, the roll and the facts.
	Text string
}

// EarlierLosses compares those nodes again whose comparison had failed when their roll was aborted. It contacts no other.
//
// A plan has the check "losses" exactly if there was such a loss when it was made. So the search ends at the newest roll
// whose plan lacks that check.
func EarlierLosses(ctx context.Context, history History, cluster System) ([]EarlierLoss, error) {
	var losses []EarlierLoss
	for id := uint64(0); ; {
		earlier, err := history.Roll(ctx, id)
		if api.CodeOf(err) == api.CodeRollNotFound {
			return losses, nil
		}
		if err != nil {
			return nil, err
		}

		plan := &Plan{}
		if err = json.Unmarshal(earlier.Plan, plan); err != nil {
			return nil, fmt.Errorf("read the plan of roll %d: %w", earlier.ID, err)
		}
		if earlier.Status == api.RollAborted {
			ofRoll, unreadable := lossesOfAbortedRoll(ctx, &earlier, plan, cluster)
			if unreadable != nil {
				return nil, unreadable
			}
			losses = append(losses, ofRoll...)
		}

		beganBesideLosses := slices.ContainsFunc(plan.Checks, func(c Check) bool { return c.Name == checkname.Losses })
		if !beganBesideLosses || earlier.ID == 1 {
			return losses, nil
		}
		id = earlier.ID - 1
	}
}

func lossesOfAbortedRoll(ctx context.Context, aborted *api.Roll, plan *Plan, cluster System) ([]EarlierLoss, error) {
	records, err := loadNodeRecords(plan, aborted.Nodes)
	if err != nil {
		return nil, err
	}

	driver := &Exec{Command: plan.Options.Command, Preset: plan.Options.Preset}
	earlier := &comparison{cluster: cluster, driver: driver, plan: plan, records: records}
	earlier.adoptRecords(false)

	var losses []EarlierLoss
	for _, id := range plan.Rolled() {
		if lacking := earlier.compareLostAgain(ctx, id); len(lacking) > 0 {
			text := fmt.Sprintf("node %s has lost in roll %d, and still lacks, %s", id, aborted.ID, listLosses(lacking))
			losses = append(losses, EarlierLoss{Node: id, Text: text})
		}
	}
	return losses, nil
}

// compareLostAgain returns a phrase for each loss that the journal has marked for a node, and that the node still has.
func (c *comparison) compareLostAgain(ctx context.Context, id string) []string {
	baselines := c.stateOf(id).baselines
	sources := c.sourcesOf(id)

	var lacking []string
	for _, name := range slices.Sorted(maps.Keys(baselines)) {
		lost := onlyLost(baselines[name])
		if sources[name] != nil && len(lost.Groups) > 0 && c.isStillMember(ctx, id) {
			lacking = append(lacking, lost.Compare(ctx, sources[name], id, c.tolerates)...)
		}
	}
	return lacking
}

// isStillMember reports false for a node that has left the recipe, about which no profile may be asked. It also does so if
// no node answers, which fails a status and a plan anyway.
func (c *comparison) isStillMember(ctx context.Context, id string) bool {
	v, err := c.cluster.View(ctx)
	return err == nil && slices.Contains(v.IDs(), id)
}

// onlyLost leaves out the facts that a node has kept, because the operator may have changed those on purpose since.
func onlyLost(baseline *facts.Baseline) *facts.Baseline {
	lost := &facts.Baseline{}
	for _, group := range baseline.Groups {
		if !group.IsLostWhole {
			group.Facts = slices.DeleteFunc(slices.Clone(group.Facts), func(noted facts.Noted) bool { return !noted.IsLost })
		}
		if group.IsLostWhole || len(group.Facts) > 0 {
			lost.Groups = append(lost.Groups, group)
		}
	}
	return lost
}

// CheckEarlierLosses blocks a plan that would restart a further node, which would probably lose the same. The restart of a
// node that has the loss may be its repair, and so may a new certificate. It returns no check if there is no loss.
func (p *Plan) CheckEarlierLosses(losses []EarlierLoss) []Check {
	if len(losses) == 0 {
		return nil
	}

	isIntact := func(id string) bool {
		return !slices.ContainsFunc(losses, func(loss EarlierLoss) bool { return loss.Node == id })
	}
	if p.Options.Certificates != "" || !slices.ContainsFunc(p.Rolled(), isIntact) {
		return []Check{{Name: checkname.Losses, Level: Warn, Detail: losses[0].Text}}
	}
	return []Check{{Name: checkname.Losses, Level: Block, Detail: losses[0].Text, Hint: EarlierLossHint}}
}
