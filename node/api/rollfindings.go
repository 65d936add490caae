package api

import (
	"time"

	"tidal/node/unstable/finding"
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
		out = append(out, advice(finding.RollPaused, "roll %d is paused: %s; tidal roll resume", r.ID, r.Why))
	case r.Status == RollRunning:
		silent, _ := r.Alone()
		out = append(out, advice(finding.RollAbandoned, "roll %d stands still: nobody has heard %s for %s; tidal roll resume", r.ID, r.By, silent.Round(time.Second)))
	}
	for _, v := range o.Members {
		if v.Local != nil && v.Local.OnTrial {
			trial := advice(finding.Trial, "node %s runs a binary on trial, and would start its previous one after a reboot: finish the upgrade, or run `tidal roll rollback`", v.Node)
			out = append(out, concerning(v.Node, trial)...)
		}
	}
	return out
}
