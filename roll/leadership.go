package roll

import (
	"context"
	"slices"
)

// leadership follows the leaders of another system through a roll: it says where a handover has moved one, and
// moves it back after the reboot of a shared machine.
type leadership struct {
	cluster System
	plan    *Plan
	hold    Hold
	// takeOver is Capabilities.TakeOver. It may be nil.
	takeOver func(ctx context.Context, node string, h Hold) error
	emit     func(Event)
}

// announceNewLeader tells the operator which node has taken over from the former leader.
func (l *leadership) announceNewLeader(ctx context.Context, former Node) {
	var leaders []string
	if v, err := l.cluster.View(ctx); err == nil {
		for i := range v.Nodes {
			if n := &v.Nodes[i]; n.Role == RoleLeader && n.Group == former.Group {
				leaders = append(leaders, n.ID)
			}
		}
	}

	note := "it has handed over its leadership"
	switch {
	case slices.Contains(leaders, former.ID):
		note = "it still leads, until its process stops"
	case len(leaders) == 1:
		note += " to " + leaders[0]
	}
	l.emit(Event{Event: "note", Node: former.ID, Note: note})
}

// giveBack lets a node on a shared machine lead again, if it did so when the roll was planned.
// Otherwise the reboots would gather the leaders on the first machine, whose crash could then take a
// majority of them. A failure only gets a note, because the cluster serves either way.
func (l *leadership) giveBack(ctx context.Context, id string) {
	ledBefore := slices.ContainsFunc(l.plan.Nodes, func(n Planned) bool { return n.Node == id && n.Role == RoleLeader })
	if !ledBefore || !l.plan.hasSharedMachines() || l.takeOver == nil {
		return
	}

	note := "it leads again"
	if err := l.takeOver(ctx, id, l.hold); err != nil {
		note = "it does not lead again, so check how the leaders are spread over the machines: " + err.Error()
	}
	l.emit(Event{Event: "note", Node: id, Note: note})
}
