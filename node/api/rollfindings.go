package api

import (
	"fmt"
	"slices"
	"time"

	"tidal/node/rules/finding"
	"tidal/node/rules/trial"
)

// rolling reports whether an operator is carrying out a roll.
func (o *Overview) rolling() bool {
	if o.Roll == nil {
		return false
	}
	_, abandoned := o.Roll.Alone()
	return o.Roll.Status == RollRunning && !abandoned
}

// rollFindings reports a roll that nobody carries on, and the binaries that it has left on trial.
// Such a roll holds its lock, so it blocks further rolls and the safe drains of unattended reboots.
func (o *Overview) rollFindings() []Finding {
	if o.rolling() {
		return nil
	}
	var out []Finding
	switch r := o.Roll; {
	case r == nil:
	case r.Status == RollPaused:
		paused := advice(finding.RollPaused, "roll %d is paused: %s; %s", r.ID, r.Why, o.nextCommands())
		paused.Planned = !trial.HasFoundHarm(r.Report)
		out = append(out, paused)
	case r.Status == RollRunning:
		silent, _ := r.Alone()
		out = append(out, advice(finding.RollAbandoned, "roll %d stands still: nobody has heard %s for %s; %s", r.ID, r.By, silent.Round(time.Second), o.nextCommands()))
	}
	for _, v := range o.Members {
		if o.hasLeftItsTrial(&v) {
			ended := advice(finding.Trial, "node %s has restarted since roll %d upgraded it, and runs %s: its log shows whether the new binary crashed",
				v.Node, o.Roll.ID, v.Local.Version)
			out = append(out, concerning(v.Node, ended)...)
		}
		if v.Local != nil && v.Local.OnTrial {
			out = append(out, concerning(v.Node, o.trialFinding(v.Node))...)
		}
	}
	return out
}

// hasLeftItsTrial reports whether the process that an open roll has put on trial has ended. Nobody
// watches a paused roll, so only this finding shows such a crash.
func (o *Overview) hasLeftItsTrial(v *MemberView) bool {
	rollIsOpen := o.Roll != nil && o.Roll.Status.Open()
	if !rollIsOpen || v.Local == nil || v.Local.OnTrial {
		return false
	}
	return slices.ContainsFunc(o.Roll.Nodes, func(record RollNode) bool {
		if record.Node != v.Node {
			return false
		}
		started := trial.Incarnation(record.Data)
		return started != "" && started != v.Local.Incarnation.String()
	})
}

// trialFinding describes a node that runs a binary which no roll has confirmed. It names no command
// while a roll is open, because the finding of that roll does.
func (o *Overview) trialFinding(node string) Finding {
	const onTrial = "node %s runs a binary on trial, and would start its previous one after a reboot"
	rollIsOpen := o.Roll != nil && o.Roll.Status.Open()

	switch {
	case !rollIsOpen:
		return advice(finding.Trial, onTrial+": `tidal roll --binary FILE` installs the release that you want", node)
	case trial.IsRollback(o.Roll.Plan):
		return advice(finding.Trial, "node %s still runs the newer binary, and roll %d has installed the old one for its next start", node, o.Roll.ID)
	}
	return advice(finding.Trial, onTrial, node)
}

// nextCommands returns the ways out of a roll that stands still. It leaves out those that would
// bring a binary which has just failed to further nodes.
func (o *Overview) nextCommands() string {
	r := o.Roll
	failedNode := trial.FailedNode(r.Report)
	gotNewBinary := func(record RollNode) bool { return trial.Requested(record.Data) != trial.Terms{} }
	oldBinaryFailed := func(record RollNode) bool { return trial.FailedToReturn(r.Report, record.Node, record.State) }
	leftItsTrial := func(member MemberView) bool { return o.hasLeftItsTrial(&member) }

	switch {
	case trial.IsRollback(r.Plan) && slices.ContainsFunc(r.Nodes, oldBinaryFailed):
		return "if the old binary does not start, tidal roll abort takes it off the other nodes"
	case !slices.ContainsFunc(r.Nodes, gotNewBinary) || trial.OnlyReinstalls(r.Plan):
		return "tidal roll resume"
	case failedNode != "" || slices.ContainsFunc(o.Members, leftItsTrial):
		return "tidal roll rollback goes back"
	}
	return "tidal roll resume, or tidal roll rollback"
}

// binaryFindings reports the nodes whose next start would fail, or would run another binary.
func (o *Overview) binaryFindings() []Finding {
	var out []Finding
	for i := range o.Members {
		member := &o.Members[i]
		if member.Local != nil && member.Local.NextStart != nil {
			out = append(out, concerning(member.Node, o.nextStartFindings(member)...)...)
		}
	}
	return out
}

func (o *Overview) nextStartFindings(member *MemberView) []Finding {
	local := member.Local
	next := local.NextStart
	// A problem of the configuration alone has a finding of its own.
	binaryFails := next.Problem != "" && next.Problem != local.ConfigProblem
	changeIsIntended := local.OnTrial || o.rolling()

	switch {
	case binaryFails:
		text := fmt.Sprintf("node %s may not start again, because its installed binary %s fails its check: %s", member.Node, next.Path, next.Problem)
		return []Finding{{Kind: finding.BinaryUnusable, Text: text}}
	case changeIsIntended:
		return nil
	case next.Pending:
		return []Finding{advice(finding.BinaryChanged, "it is unknown whether node %s can start again: it is still checking its installed binary", member.Node)}
	case next.Differs:
		return []Finding{advice(finding.BinaryChanged, "node %s runs %s, but its next start runs another binary: %s is installed at %s",
			member.Node, local.Version, next.Version, next.Path)}
	}
	return nil
}

// postponeFinalize rewords the advice to finalize an upgrade while another finding stands in its
// way, because the command would be refused.
func postponeFinalize(all []Finding) {
	obstacle := slices.IndexFunc(all, func(f Finding) bool { return finding.HoldsUpFinalize(f.Kind) })
	if obstacle < 0 {
		return
	}
	for i := range all {
		if all[i].Kind == finding.Finalize {
			all[i].Text = "the upgrade is not finalized, and node " + all[obstacle].Node + " needs attention first"
		}
	}
}
