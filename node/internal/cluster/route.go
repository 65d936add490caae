package cluster

import (
	"tidal/node/api"
)

// Route is the destination of a table's requests.
type Route struct {
	Table api.TableID
	Owner string // may be this node; "" while the table has no owner
	Term  uint64
	Born  api.Position // newest committed position of the table known here
}

// Find returns the route of the table with that name, or false if there is no
// such table.
func (ps *Peers) Find(name string) (Route, bool) {
	t, ok := ps.View().TableNamed(name)
	if !ok {
		return Route{}, false
	}
	r := Route{Table: t.ID, Born: api.Position{Table: t.ID}}
	announced := ps.directory.Announcement(t.ID)
	r.Owner = announced.By.Node
	r.Term = announced.Term
	r.Born.Index = announced.Frontier.Index
	l, here := ps.o.Tables.Local(t.ID)
	if !here {
		return r, true
	}
	r.Born.Index = max(r.Born.Index, l.Commit, l.Applied)
	switch s := l.State; {
	case s.Term < announced.Term:
		// The replica missed an election: it is behind, or the raft loop is stalled.
	case s.Leads && !ps.selfStalled():
		r.Owner = ps.o.Node
		r.Term = s.Term
	case s.Lead != 0 && !s.Leads:
		r.Owner = l.Leader
		r.Term = s.Term
	case s.Term > announced.Term || r.Owner == ps.o.Node || s.Leads:
		// an election is running or imminent
		r.Owner = ""
		r.Term = s.Term
	}
	return r, true
}
