package tui

import (
	"slices"
	"time"

	"tidal/node/api"
	"tidal/node/rules/finding"
)

const (
	// restartTime is the time for which a node counts as restarting after a clean shutdown. There
	// is no limit while a roll waits for the node.
	restartTime = 10 * time.Second
	// handOverTime is the time for which a table may lack an owner before that is shown as a problem.
	handOverTime = 2 * time.Second
)

// rolling reports whether an operator is running a roll.
func (p *Picture) rolling() bool {
	return p.Roll != nil && p.Roll.Status == api.RollRunning && !resumable(p.Roll)
}

// restarting reports whether a node is out of service for a planned restart.
func (p *Picture) restarting(v *api.MemberView) bool {
	inService := v.State == api.MemberServing || (v.State == api.MemberDraining && v.Live)
	if p.forScript || p.stale() || inService || v.Leaving {
		return false
	}
	awaited := func(n api.RollNode) bool {
		return n.Node == v.Node && slices.Contains([]string{"peers-acked", "stop", "started", "joined", "level"}, n.State)
	}
	if p.rolling() && slices.ContainsFunc(p.Roll.Nodes, awaited) {
		return true
	}
	last := p.Locals[v.Node].Status
	return slices.ContainsFunc(p.Events, func(e api.Event) bool {
		wasBack := last.Started.After(e.Time) && last.Ready && v.State != api.MemberJoining
		return e.Member == v.Node && p.isRecentShutdown(e) && !wasBack
	})
}

func (p *Picture) isRecentShutdown(e api.Event) bool {
	beganDrain := e.Kind == api.EventPhase && e.To == "drain"
	gaveUpLease := e.Kind == api.EventLeaseEnded && e.Why == "given up"
	orderly := beganDrain || gaveUpLease
	return orderly && p.Status.Time.Sub(e.Time) < restartTime
}

// excusePlanned returns the findings of o, but leaves out those caused by a planned restart or a
// table hand-over. It adds one finding for each restarting node instead. If any node is out of
// service for another reason, it returns the findings unchanged.
func (p *Picture) excusePlanned(o *api.Overview) []api.Finding {
	var restarts []api.Finding
	for i := range o.Members {
		switch v := &o.Members[i]; {
		case p.restarting(v):
			restarts = append(restarts, api.Finding{
				Planned: true,
				Kind:    "restart",
				Node:    v.Node,
				Text:    "node " + v.Node + " restarts",
			})
		case v.State != api.MemberServing && v.State != api.MemberDraining:
			return o.Findings()
		}
	}

	rest := slices.DeleteFunc(o.Findings(), func(f api.Finding) bool {
		switch {
		case f.Tables == api.TableNoOwner, f.Kind == finding.NoLeader:
			return p.At.Sub(p.allOwnedAt) < handOverTime
		// A table may still be reported as degraded shortly after its node is back.
		case f.Tables == api.TableDegraded, f.Kind == finding.AtRisk:
			return p.rolling() || slices.ContainsFunc(p.Events, p.isRecentShutdown)
		case f.Kind == finding.Zone:
			return len(restarts) > 0
		}
		return slices.ContainsFunc(restarts, func(r api.Finding) bool { return r.Node == f.Node })
	})
	return append(rest, restarts...)
}
