package api

import (
	"slices"
	"time"

	"tidal/node/unstable/finding"
	"tidal/node/unstable/trial"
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
		out = append(out, advice(finding.RollPaused, "roll %d is paused: %s; %s", r.ID, r.Why, r.nextCommands()))
	case r.Status == RollRunning:
		silent, _ := r.Alone()
		out = append(out, advice(finding.RollAbandoned, "roll %d stands still: nobody has heard %s for %s; %s", r.ID, r.By, silent.Round(time.Second), r.nextCommands()))
	}
	for _, v := range o.Members {
		if o.hasLeftItsTrial(&v) {
			ended := advice(finding.Trial, "node %s has restarted since roll %d upgraded it, and runs %s: its log shows whether the new binary crashed, and `tidal roll rollback` goes back",
				v.Node, o.Roll.ID, v.Local.Version)
			out = append(out, concerning(v.Node, ended)...)
		}
		if v.Local != nil && v.Local.OnTrial {
			running := advice(finding.Trial, "node %s runs a binary on trial, and would start its previous one after a reboot: finish the upgrade, or run `tidal roll rollback`", v.Node)
			out = append(out, concerning(v.Node, running)...)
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

// nextCommands returns the ways out of a roll that stands still.
func (r *Roll) nextCommands() string {
	gotNewBinary := func(record RollNode) bool { return trial.Requested(record.Data) != trial.Terms{} }
	if slices.ContainsFunc(r.Nodes, gotNewBinary) {
		return "tidal roll resume, or tidal roll rollback"
	}
	return "tidal roll resume"
}
