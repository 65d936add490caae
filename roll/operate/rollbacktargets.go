package operate

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"

	"tidal/node/api"
	"tidal/node/kit/fault"
	"tidal/roll/impact"
	"tidal/roll/plans"
)

// These are the reasons for which a rollback leaves a node out, as its plan shows them.
const (
	// skipCannotGoBack is for a node that the upgrade has changed, so the rollback is incomplete.
	skipCannotGoBack = "it cannot go back to its former binary"
	// skipNoFormerBinary is for a node that got the new binary elsewhere, such as one that has joined with it.
	skipNoFormerBinary = "it has no former binary to go back to"
	// skipOtherBinary is for a node that runs a third binary, such as one of another platform.
	skipOtherBinary = "it does not run the binary of the upgrade"
)

const sendOldBinaryHint = "`tidal roll --binary OLD-FILE` installs the release that you want"

// wayBack assigns each node of a rollback either a binary, or a reason to leave it out.
type wayBack struct {
	targets map[string]plans.Target
	leftOut map[string]string
}

// findWayBack decides for each selected node that has answered to which binary it returns.
func (b *pendingRollback) findWayBack(ctx context.Context, last upgrade) (wayBack, error) {
	var former map[string]string
	err := b.retry(ctx, func() (err error) {
		former, err = b.formerBinaries(ctx, last)
		return finalUnlessOutage(err)
	})
	if err != nil {
		return wayBack{}, err
	}

	way := chooseTargets(last, former, b.answers)
	maps.DeleteFunc(way.leftOut, func(id, _ string) bool { return !b.selects(id) })
	b.leaveOutUnusable(ctx, last, way)
	for _, id := range slices.Sorted(maps.Keys(way.leftOut)) {
		b.Display.Notef("note: node %s is left out, and keeps %s: %s", id, b.answers[id].Running.Version, way.leftOut[id])
	}

	if err = way.checkUseful(last, b.answers); err != nil {
		return way, b.explainMissingWayBack(ctx, err, former)
	}
	return way, nil
}

// explainMissingWayBack completes the error of a rollback that would change no node. It tells the
// operator how to get the old release, unless the feature level rules that release out.
func (b *pendingRollback) explainMissingWayBack(ctx context.Context, cause error, former map[string]string) error {
	level, err := b.nodes.Client.Level(ctx)
	if err == nil && lackLevel(former, b.answers, level.Level) {
		closed := fmt.Errorf("there is no way back: the cluster has feature level %d, whose data the former release cannot read", level.Level)
		return fault.WithHint(fault.WithCode(fault.Refused, closed),
			"go forward to a mended release, or restore a backup from before the upgrade into a new cluster")
	}

	if b.checkNoOpenRoll(ctx) != nil {
		return fault.WithHint(cause, "end the open roll with `tidal roll abort`; then "+sendOldBinaryHint)
	}
	return fault.WithHint(cause, sendOldBinaryHint)
}

// lackLevel reports whether nodes have kept a former binary, and none of those supports a feature level.
func lackLevel(former map[string]string, answers map[string]api.Programs, level uint64) bool {
	hashes := slices.Collect(maps.Values(former))
	anyLacksLevel := false
	for _, answer := range answers {
		kept := keptBinary(&answer, hashes)
		if kept == nil || kept.Levels == (api.Levels{}) {
			continue
		}
		if kept.Levels.Speaks(level) {
			return false
		}
		anyLacksLevel = true
	}
	return anyLacksLevel
}

// selects reports whether --only and --skip let the rollback restart a node.
func (b *pendingRollback) selects(id string) bool {
	isListed := len(b.options.Only) == 0 || slices.Contains(b.options.Only, id)
	return isListed && !slices.Contains(b.options.Skip, id)
}

// chooseTargets looks for each node's former binary among the files that the node has kept. former
// is the result of formerBinaries. No other file will do, because it may be a release too old, or one
// that has failed. The only exception is the fallback of a trial.
func chooseTargets(last upgrade, former map[string]string, answers map[string]api.Programs) wayBack {
	way := wayBack{targets: map[string]plans.Target{}, leftOut: map[string]string{}}
	for id, answer := range answers {
		// The history may have lost the roll that upgraded this node, but it knows the others' binaries.
		acceptable := slices.Collect(maps.Values(former))
		if own, isKnown := former[id]; isKnown {
			acceptable = []string{own}
		}
		kept := keptBinary(&answer, acceptable)
		runsUpgrade := answer.Running.SHA256 == last.Options.TargetOf(id).Binary
		if kept == nil && runsUpgrade && last.changed(id) {
			kept = fallbackOfTrial(&answer)
		}
		// A failed trial starts whatever is at the node's path, which need not be the former binary.
		hasFallenBack := answer.FailedTrial != nil && answer.FailedTrial.Roll == last.id
		isBack := slices.Contains(acceptable, answer.Running.SHA256)

		switch {
		case !runsUpgrade && !hasFallenBack && !isBack:
			way.leftOut[id] = skipOtherBinary
		case kept == nil:
			way.leftOut[id] = last.skipReason(id)
		default:
			way.targets[id] = plans.Target{Binary: kept.SHA256, Version: kept.Version}
		}
	}
	return way
}

// keptBinary returns a binary of a node that has one of the given hashes, or nil.
func keptBinary(binaries *api.Programs, hashes []string) *api.Program {
	candidates := []*api.Program{&binaries.Running, binaries.Installed, binaries.Previous}
	for i := range binaries.Staged {
		candidates = append(candidates, &binaries.Staged[i])
	}

	for _, candidate := range candidates {
		if candidate != nil && slices.Contains(hashes, candidate.SHA256) {
			return candidate
		}
	}
	return nil
}

// fallbackOfTrial returns the usable binary at a node's path if that is not the one that runs, or nil.
// It is the last resort if the node has no copy of its former binary, and a tool has replaced the file, for
// example with a rebuilt package. The node would start it after a crash anyway.
func fallbackOfTrial(binaries *api.Programs) *api.Program {
	installed := binaries.Installed
	if installed == nil || installed.Problem != "" || installed.SHA256 == binaries.Running.SHA256 {
		return nil
	}
	return installed
}

// changed reports whether the upgrade itself has given a node another binary.
func (u upgrade) changed(id string) bool {
	ranAnotherBinary := u.binaryOf(id) != u.Options.TargetOf(id).Binary
	return ranAnotherBinary && slices.Contains(u.Rolled(), id) && u.reached(id)
}

// skipReason returns the reason for leaving out a node that has no usable former binary.
func (u upgrade) skipReason(id string) string {
	if u.changed(id) {
		return skipCannotGoBack
	}
	return skipNoFormerBinary
}

// leaveOutUnusable leaves out nodes whose former binary fails its check, so that they do not hold up
// the others. If the upgrade has changed such a node and an operator is present, checkTargets
// refuses the rollback instead, because the cause may be as small as a key in the node's file.
func (b *pendingRollback) leaveOutUnusable(ctx context.Context, last upgrade, way wayBack) {
	for _, id := range slices.Sorted(maps.Keys(way.targets)) {
		target := way.targets[id]
		answer := b.answers[id]
		operatorDecides := last.changed(id) && !b.options.RollbackOnFailure
		if operatorDecides || !b.selects(id) || runsAndStarts(&answer, target.Binary) {
			continue
		}

		// checkTargets reports any other error.
		err := b.checkTarget(ctx, id, target)
		if impact.CannotStart(err) || api.CodeOf(err) == api.CodeNotFound {
			b.Display.Notef("node %s: %s", id, impact.RefusalText(err))
			delete(way.targets, id)
			way.leftOut[id] = last.skipReason(id)
		}
	}
}

// runsAndStarts reports whether a node runs the binary with that hash, and has it installed too.
func runsAndStarts(binaries *api.Programs, sum string) bool {
	isInstalled := binaries.Installed != nil && binaries.Installed.SHA256 == sum
	return isInstalled && binaries.Running.SHA256 == sum
}

// checkUseful fails if the rollback would change no node, although the upgrade is not undone.
func (way wayBack) checkUseful(last upgrade, answers map[string]api.Programs) error {
	for id, target := range way.targets {
		if answer := answers[id]; !runsAndStarts(&answer, target.Binary) {
			return nil
		}
	}
	leavesChangedNode := slices.ContainsFunc(slices.Collect(maps.Keys(way.leftOut)), last.changed)
	if len(way.targets) > 0 && !leavesChangedNode {
		return nil
	}

	if !last.runsOnAny(answers) {
		return fmt.Errorf("there is nothing to roll back: no node runs %s (%.12s), the binary of the last upgrade", last.Options.Version, last.Options.Binary)
	}
	err := fmt.Errorf("no node that runs %s has a former binary to go back to", last.Options.Version)
	return fault.WithCode(fault.Refused, err)
}

// commonTarget returns the binary to which most nodes return. The plan and the report show that one.
func (way wayBack) commonTarget() plans.Target {
	nodeCounts := map[plans.Target]int{}
	for _, target := range way.targets {
		nodeCounts[target]++
	}
	return slices.MaxFunc(slices.Collect(maps.Keys(nodeCounts)), func(a, b plans.Target) int {
		return cmp.Or(cmp.Compare(nodeCounts[a], nodeCounts[b]), cmp.Compare(a.Binary, b.Binary))
	})
}

// explainSkips gives the nodes that are left out their true reason, where the plan would name --skip.
func (way wayBack) explainSkips(p *plans.Plan) {
	for i := range p.Nodes {
		node := &p.Nodes[i]
		node.Skip = cmp.Or(way.leftOut[node.Node], node.Skip)
	}
}

// nodesSkippedFor returns the nodes that a plan leaves out for one of the given reasons.
func nodesSkippedFor(p *plans.Plan, reasons ...string) []string {
	var nodes []string
	for _, node := range p.Nodes {
		if slices.Contains(reasons, node.Skip) {
			nodes = append(nodes, node.Node)
		}
	}
	return nodes
}

// checkAllWentBack fails a finished rollback that has had to leave nodes out. rolledBackError judges an automatic one.
func checkAllWentBack(p *plans.Plan) error {
	leftOut := nodesSkippedFor(p, skipCannotGoBack, skipNoFormerBinary)

	// A node that the upgrade has never reached may run the binary to which the others return.
	for _, node := range p.Nodes {
		if node.Binary != "" && node.Binary == p.Options.Binary {
			leftOut = slices.DeleteFunc(leftOut, func(id string) bool { return id == node.Node })
		}
	}
	if len(leftOut) == 0 || isAutomaticRollback(p) {
		return nil
	}

	err := fmt.Errorf("the rollback is done, but these nodes have not gone back: %s", strings.Join(leftOut, ", "))
	hint := fmt.Sprintf("`tidal roll --only %s --binary OLD-FILE` installs the release that you want", strings.Join(leftOut, ","))
	return fault.WithHint(fault.WithCode(fault.Degraded, err), hint)
}
