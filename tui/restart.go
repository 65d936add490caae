package tui

import (
	"slices"
	"time"

	"tidal/node/api"
)

const (
	restartTime  = 10 * time.Second // for which a node that has shut down in order is expected back, unless a roll waits for it
	handOverTime = 2 * time.Second  // for which tables may be between two owners
)

// rolling reports whether an operator is running a roll.
func (p *Picture) rolling() bool {
	return p.Roll != nil && p.Roll.Status == api.RollRunning && !resumable(p.Roll)
}

// shutDownInOrder reports whether a node is out of service after a graceful stop, and is expected back.
func (p *Picture) shutDownInOrder(v *api.MemberView) bool {
	inService := v.State == api.MemberServing || (v.State == api.MemberDraining && v.Live)
	if inService || v.Leaving {
		return false
	}
	last := p.Locals[v.Node].Status
	return slices.ContainsFunc(p.Events, func(e api.Event) bool {
		wasBack := last.Started.After(e.Time) && last.Ready && v.State != api.MemberJoining
		return e.Member == v.Node && p.isRecentShutdown(e) && !wasBack
	})
}

func (p *Picture) isRecentShutdown(e api.Event) bool {
	orderly := (e.Kind == api.EventPhase && e.To == "drain") || (e.Kind == api.EventLeaseEnded && e.Why == "given up")
	return orderly && p.Status.Time.Sub(e.Time) < restartTime
}

// excuseHandOvers returns the findings without those that last only for the moment of a hand-over,
// unless a node has failed. They would make the screen flicker in every planned change.
func (p *Picture) excuseHandOvers(o *api.Overview) []api.Finding {
	failed := func(v api.MemberView) bool {
		return !v.Restarting && v.State != api.MemberServing && v.State != api.MemberDraining
	}
	if slices.ContainsFunc(o.Members, failed) {
		return o.Findings()
	}
	return slices.DeleteFunc(o.Findings(), func(f api.Finding) bool {
		switch {
		case f.Tables == api.TableNoOwner, f.Kind == "no-leader":
			return p.At.Sub(p.allOwned) < handOverTime
		case f.Tables == api.TableDegraded, f.Kind == "at-risk": // the states of tables trail those of nodes
			return p.rolling() || slices.ContainsFunc(p.Events, p.isRecentShutdown)
		}
		return false
	})
}
