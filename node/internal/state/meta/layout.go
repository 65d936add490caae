package meta

import (
	"fmt"
	"slices"

	"tidal/node/api"
	"tidal/node/internal/format/wire"
)

// Layout returns the version of the members, the voters and the placement of replicas. Each
// decision about them raises it. A command names the layout that it was planned on and is
// refused on any other, so a deposed leader's plan or a duplicate changes nothing.
//
// It is the counter of replica ids, by which nodes also find the newer of two rosters.
func (v *View) Layout() uint64 { return v.NextReplica }

// Allows returns a conflict if the feature level is too low for a kind of command. A release
// that finds an unknown command in its log cannot start.
func (v *View) Allows(kind wire.MetaKind) error { return v.AllowsLevel(kind.Level()) }

// AllowsLevel returns a conflict if the feature level is below the one that something needs.
func (v *View) AllowsLevel(level uint64) error {
	if level <= max(v.Level, 1) {
		return nil
	}
	return &api.Error{
		Code:    api.CodeConflict,
		Message: fmt.Sprintf("this needs feature level %d, and the cluster is at level %d", level, v.Level),
		Hint:    "upgrade all nodes, then run `tidal cluster finalize` (it cannot be undone)",
	}
}

// OpenRoll returns the roll that is running or paused, or nil.
func (v *View) OpenRoll() *wire.Roll {
	if r := v.LastRoll(); r != nil && r.Status.Open() {
		return r
	}
	return nil
}

// Lost reports whether a replica was on a disk that has been replaced. A member gets a new
// raft id with each disk, and all ids come from one counter.
func (v *View) Lost(r wire.Replica) bool {
	m, _ := v.Member(r.Node)
	return r.ID < m.Replica
}

// Live reports whether a node has a lease.
func (v *View) Live(node string) bool {
	_, live := v.Lease(node)
	return live
}

// applyPlanned applies a command of wire.LevelScale atomically, if its layout is current.
func (d *draft) applyPlanned(c *wire.MetaCommand, apply func(*wire.MetaCommand) wire.MetaAnswer) wire.MetaAnswer {
	if err := d.Allows(c.Kind); err != nil {
		return conflict("%s", api.AsError(err).Message)
	}
	if c.Layout != d.Layout() {
		return wire.MetaAnswer{Code: api.CodePreconditionFailed, Message: "members or replicas have changed since this was planned"}
	}
	before := *d
	a := apply(c)
	switch {
	case a.Code != "":
		*d = before
	case len(d.changes) > 0:
		d.newReplica() // raises the layout
		a.Changed = true
	}
	return a
}

func (d *draft) setBalancing(c *wire.MetaCommand) wire.MetaAnswer {
	if b := c.Balancing; b != d.Balancing {
		d.Balancing = b
		d.record(Change{Key: []byte(keyBalancing), Value: wire.AppendBalancing(nil, &b)})
	}
	return wire.MetaAnswer{}
}

func (d *draft) placeReplicas(c *wire.MetaCommand) wire.MetaAnswer {
	for _, p := range c.Placements {
		t, exists := d.Table(p.Table)
		switch roll := d.OpenRoll(); {
		case !exists:
			return wire.MetaAnswer{Code: api.CodeTableNotFound, Message: "the table no longer exists"}
		case len(p.Nodes) == 0 || len(p.Nodes) > api.MaxReplicas:
			return refuse("table %s: %d replicas: want 1 to %d", t.Name, len(p.Nodes), api.MaxReplicas)
		case roll != nil && p.Reason.Optional():
			return conflict("roll %d is %s: replicas move when it is over", roll.ID, roll.Status)
		}
		if a := d.place(t, p); a.Code != "" {
			return a
		}
	}
	return wire.MetaAnswer{}
}

// place marks the replicas on other nodes as leaving and adds the missing ones. Only settle deletes
// replicas, after the table's group has removed them.
func (d *draft) place(t *wire.Table, p wire.Placement) wire.MetaAnswer {
	next := *t
	next.Wanted = p.Wanted
	next.Replicas = slices.Clone(t.Replicas)
	for i, r := range t.Replicas {
		next.Replicas[i].Leaving = d.Lost(r) || !slices.Contains(p.Nodes, r.Node)
	}
	for _, node := range p.Nodes {
		if r, held := next.Replica(node); held && !r.Leaving {
			continue
		}
		if m, _ := d.Member(node); m.Leaving || !d.Live(node) {
			return conflict("node %s is down or leaving: it cannot take a replica of table %s", node, t.Name)
		}
		next.Replicas = append(next.Replicas, wire.Replica{Node: node, ID: d.newReplica()})
	}
	// The group may have removed a leaving replica already. Its owner compares the group with
	// the record only while the record shows a move.
	if t.Moving() && !next.Moving() {
		return conflict("replicas of table %s are moving (%s): try again when that is done", t.Name, t.Moves())
	}
	switch {
	case !slices.Equal(next.Replicas, t.Replicas):
		next.Reason = p.Reason
	case next.Wanted == t.Wanted:
		return wire.MetaAnswer{}
	}
	d.record(d.putTable(&next))
	return wire.MetaAnswer{}
}

// VoterCount returns the number of metadata voters for a number of members.
func VoterCount(members int) int {
	switch {
	case members >= 5:
		return 5
	case members >= 3:
		return 3
	}
	return 1
}

// setVoters names all members that are to vote on the metadata. A member whose role changes is
// Promoting or Demoting until the group has settled, also when a change is reversed halfway.
func (d *draft) setVoters(c *wire.MetaCommand) wire.MetaAnswer {
	voters := 0
	for _, m := range d.Members {
		wanted := slices.Contains(c.Nodes, m.Node)
		if wanted {
			voters++
		}
		if wanted == m.WillVote() {
			continue
		}
		if wanted && (m.Leaving || !d.Live(m.Node)) {
			return conflict("node %s is down or leaving: it cannot become a metadata voter", m.Node)
		}
		m.Promoting = wanted
		m.Demoting = !wanted
		d.record(d.putMember(m))
	}
	if voters == 0 || voters != len(c.Nodes) {
		return refuse("%d of the %d metadata voters named are members", voters, len(c.Nodes))
	}
	return wire.MetaAnswer{}
}
