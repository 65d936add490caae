package scale

import (
	"slices"
	"strings"

	"tidal/node/api"
	"tidal/node/internal/format/wire"
	"tidal/node/internal/state/meta"
)

// emit publishes the changes between two views.
func (c *Controller) emit(was, now *meta.View) {
	if !was.Live(c.o.Node) {
		return // a node that starts replays changes of the past
	}
	for _, e := range slices.Concat(memberEvents(was, now), moveEvents(was, now)) {
		c.o.Events(e)
	}
	if c.o.Cluster.MemberState(c.o.Node).Leads {
		for _, e := range abandonedMoves(was, now) {
			c.o.Events(e)
		}
	}
}

// abandonedMoves returns an event for each replica that is to leave before it has arrived.
func abandonedMoves(was, now *meta.View) (out []api.Event) {
	for _, old := range was.Tables {
		t, exists := now.Table(old.ID)
		if !exists {
			continue
		}
		_, targets := old.Route()
		for _, node := range targets {
			if r, held := t.Replica(node); held && (r.Voter || !r.Leaving) {
				continue
			}
			why := "an operator has changed it"
			switch m, _ := now.Member(node); {
			case m.Leaving:
				why = "the node is being removed"
			case !now.Live(node):
				why = "the node is down"
			case t.Reason == wire.ReasonRepair:
				why = "the node has too little disk space"
			}
			out = append(out, api.Event{Kind: api.EventAbandoned, Member: node, From: "the move of table " + t.Name, Why: why})
		}
	}
	return out
}

func memberEvents(was, now *meta.View) []api.Event {
	var out []api.Event
	for _, m := range now.Members {
		switch old, known := was.Member(m.Node); {
		case !known:
			out = append(out, api.Event{Kind: api.EventNodeJoined, Member: m.Node})
		case m.Leaving && !old.Leaving:
			out = append(out, api.Event{Kind: api.EventNodeLeaving, Member: m.Node})
		case old.Leaving && !m.Leaving:
			out = append(out, api.Event{Kind: api.EventNodeStaying, Member: m.Node})
		}
	}
	if from, to := was.MetaVoters(), now.MetaVoters(); !slices.Equal(from, to) {
		out = append(out, api.Event{Kind: api.EventMetaVoters, From: strings.Join(from, ", "), To: strings.Join(to, ", ")})
	}
	for _, m := range was.Members {
		if _, still := now.Member(m.Node); !still {
			out = append(out, api.Event{Kind: api.EventNodeRemoved, Member: m.Node})
		}
	}
	return out
}

// moveEvents returns one event for all tables that began to move the same way for one reason.
func moveEvents(was, now *meta.View) []api.Event {
	var out []api.Event
	for _, t := range now.Tables {
		if !t.Moving() {
			continue
		}
		from, to := t.Route()
		if old, known := was.Table(t.ID); known {
			if oldFrom, oldTo := old.Route(); subset(from, oldFrom) && subset(to, oldTo) {
				continue
			}
		}
		e := api.Event{Kind: api.EventMove, From: strings.Join(from, ", "), To: strings.Join(to, ", "), Why: string(t.Reason.Public())}
		i := slices.IndexFunc(out, func(x api.Event) bool { return x.From == e.From && x.To == e.To && x.Why == e.Why })
		if i < 0 {
			i = len(out)
			out = append(out, e)
		}
		out[i].Count++
		if out[i].Count <= api.MaxEventTables {
			out[i].Tables = append(out[i].Tables, t.Name)
		}
	}
	return out
}

func subset(some, all []string) bool {
	return !slices.ContainsFunc(some, func(s string) bool { return !slices.Contains(all, s) })
}
