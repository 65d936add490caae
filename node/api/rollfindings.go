package api

import (
	"slices"
	"time"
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
		out = append(out, advice("roll-paused", "roll %d is paused: %s; tidal roll resume", r.ID, r.Why))
	case r.Status == RollRunning:
		silent, _ := r.Alone()
		out = append(out, advice("roll-abandoned", "roll %d stands still: nobody has heard %s for %s; tidal roll resume", r.ID, r.By, silent.Round(time.Second)))
	}
	for _, v := range o.Members {
		if v.Local != nil && v.Local.OnTrial {
			trial := advice("trial", "node %s runs a binary on trial, and would start its previous one after a reboot: finish the upgrade, or run `tidal roll rollback`", v.Node)
			out = append(out, concerning(v.Node, trial)...)
		}
	}
	return out
}

// rollRestarts reports whether a node is out of service, and a running roll waits for its return.
func (o *Overview) rollRestarts(v *MemberView) bool {
	inService := v.State == MemberServing || (v.State == MemberDraining && v.Live)
	if inService || v.Leaving || !o.rolling() {
		return false
	}
	return slices.ContainsFunc(o.Roll.Nodes, func(n RollNode) bool {
		return n.Node == v.Node && slices.Contains([]string{"peers-acked", "stop", "started", "joined", "level"}, n.State)
	})
}

// excuseRestarts replaces what the absence of restarting nodes causes by one planned finding for each
// of them. It excuses nothing once another node has failed, and never a table that is unavailable.
func (o *Overview) excuseRestarts(all []Finding) []Finding {
	var restarts []Finding
	for _, v := range o.Members {
		switch {
		case v.Restarting:
			restarts = append(restarts, concerning(v.Node, advice("restart", "node %s restarts", v.Node))...)
		case v.State != MemberServing && v.State != MemberDraining:
			return all
		}
	}
	if len(restarts) == 0 {
		return all
	}
	return append(restarts, slices.DeleteFunc(all, func(f Finding) bool {
		switch f.Kind {
		case "table-degraded", "at-risk", "zone", "far-owner":
			return true
		case "node-down", "not-ready", "drain", "lag", "link":
			return slices.ContainsFunc(restarts, func(r Finding) bool { return r.Node == f.Node })
		}
		return false
	})...)
}
