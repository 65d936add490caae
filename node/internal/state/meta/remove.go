package meta

import (
	"fmt"
	"slices"
	"strings"

	"tidal/node/internal/format/wire"
)

// A member leaves in three steps. Leaving: its replicas and its vote move to other nodes, and
// the removal can be cancelled. Retired: no group needs it, and it shuts down. Forgotten: its
// record is deleted and its disk is refused. A dead node takes the same steps, so no disk is
// given up while a group could need it.

// maxListed is the number of tables or nodes that a refusal lists.
const maxListed = 5

// Staying returns the members that are not being removed.
func (v *View) Staying() []string {
	var out []string
	for _, m := range v.Members {
		if !m.Leaving {
			out = append(out, m.Node)
		}
	}
	return out
}

// Removed reports whether a node is a former member.
func (v *View) Removed(node string) bool {
	_, member := v.Member(node)
	return !member && slices.ContainsFunc(v.dead, func(d deadDisk) bool { return d.node == node })
}

// Vacant reports whether a member holds no replica of a table and no metadata vote.
func (v *View) Vacant(m wire.Member) bool {
	return !m.Voter && !m.Promoting && !m.Demoting && !slices.ContainsFunc(v.Tables, func(t *wire.Table) bool {
		_, holds := t.Replica(m.Node)
		return holds
	})
}

// NoQuorum returns an explanation if fewer than a majority of a table's voters are live, or "".
func (v *View) NoQuorum(t *wire.Table) string {
	voters := 0
	var down []string
	for _, r := range t.Replicas {
		if !r.Voter {
			continue
		}
		voters++
		if v.Lost(r) || !v.Live(r.Node) {
			down = append(down, r.Node)
		}
	}
	if voters-len(down) > voters/2 {
		return ""
	}
	return fmt.Sprintf("table %s needs %d of its %d voters to change its replicas, and has %d (down: %s)",
		t.Name, voters/2+1, voters, voters-len(down), joinNames(down))
}

func (d *draft) removeNodes(c *wire.MetaCommand) wire.MetaAnswer {
	for _, node := range c.Nodes {
		m, known := d.Member(node)
		switch {
		case m.Leaving || d.Removed(node):
			continue
		case !known:
			return noNode(node)
		case c.Dead && d.Live(node):
			return conflict("node %s is not dead, it has a lease: remove it without --dead", node)
		case !c.Dead && !d.Live(node):
			return conflict("node %s is down: start it, or use --dead if it will not return", node)
		}
		m.Leaving = true
		d.record(d.putMember(m))
	}
	if len(d.changes) == 0 {
		return wire.MetaAnswer{}
	}
	if r := d.OpenRoll(); r != nil {
		return conflict("roll %d is %s: finish it or run `tidal roll abort` first", r.ID, r.Status)
	}
	if why := d.tooFewNodes(); why != "" {
		return conflict("%s", why)
	}
	if why := d.blockedMove(c.Nodes); why != "" {
		return conflict("%s", why)
	}
	return wire.MetaAnswer{}
}

// tooFewNodes returns an explanation if the remaining members cannot hold all replicas, or "".
func (d *draft) tooFewNodes() string {
	staying := d.Staying()
	if len(staying) == 0 {
		return "no node would remain in the cluster"
	}
	var tables []string
	for _, t := range d.Tables {
		if n := max(t.Wanted, t.Stays()); n > len(staying) {
			tables = append(tables, fmt.Sprintf("%s has %d", t.Name, n))
		}
	}
	if len(tables) == 0 {
		return ""
	}
	return fmt.Sprintf("%d of %d nodes would remain (%s), and tables have more replicas than that (%s): add nodes first, or run `tidal tables replicas TABLE %d`",
		len(staying), len(d.Members), joinNames(staying), joinNames(tables), len(staying))
}

// blockedMove returns an explanation if nodes that are down prevent a replica or a vote from moving off
// the given nodes, or "".
func (d *draft) blockedMove(nodes []string) string {
	staying := d.Staying()
	down := slices.DeleteFunc(slices.Clone(staying), d.Live)
	// A node that is down keeps its seat in a group, but cannot take a new one.
	short := func(group string, seats int, seated func(node string) bool) string {
		unusable := slices.DeleteFunc(slices.Clone(down), seated)
		if len(staying)-len(unusable) >= seats && len(staying)-len(down) > seats/2 {
			return ""
		}
		return fmt.Sprintf("%s needs %d nodes, and %d of the %d that would remain are live: start %s first, or add nodes",
			group, seats, len(staying)-len(down), len(staying), joinNames(down))
	}
	for _, t := range d.Tables {
		holds := func(node string) bool { r, ok := t.Replica(node); return ok && !r.Leaving }
		if !slices.ContainsFunc(nodes, holds) {
			continue
		}
		if why := d.NoQuorum(t); why != "" {
			return why + ": start them; if their disks are lost, `tidal cluster recover` builds a new cluster from the other disks"
		}
		if why := short("table "+t.Name, t.Stays(), holds); why != "" {
			return why
		}
	}
	votes := func(node string) bool { m, _ := d.Member(node); return m.Voter }
	if !slices.ContainsFunc(nodes, votes) {
		return ""
	}
	return short("the metadata", d.FewestVoters(), votes)
}

// FewestVoters returns the minimum number of metadata voters that a change must leave. Removing members
// lowers it; a node that is down does not.
func (v *View) FewestVoters() int {
	voters := 0
	for _, m := range v.Members {
		if m.Voter {
			voters++
		}
	}
	return min(voters, VoterCount(len(v.Staying())))
}

func joinNames(names []string) string {
	if more := len(names) - maxListed; more > 0 {
		return fmt.Sprintf("%s and %d more", strings.Join(names[:maxListed], ", "), more)
	}
	return strings.Join(names, ", ")
}

// keepNodes cancels removals. Moves that have begun run to their end.
func (d *draft) keepNodes(c *wire.MetaCommand) wire.MetaAnswer {
	for _, node := range c.Nodes {
		switch m, known := d.Member(node); {
		case m.Retired || d.Removed(node):
			return conflict("node %s is removed already: it can join again with an empty data directory, a new key and cluster.join", node)
		case !known:
			return noNode(node)
		case m.Leaving:
			m.Leaving = false
			d.record(d.putMember(m))
		}
	}
	return wire.MetaAnswer{}
}

func (d *draft) retireNodes(c *wire.MetaCommand) wire.MetaAnswer {
	for _, node := range c.Nodes {
		m, _ := d.Member(node)
		if !m.Leaving || !d.Vacant(m) {
			return conflict("node %s is not leaving, or holds a replica or a vote", node)
		}
		m.Retired = true
		d.record(d.putMember(m))
	}
	return wire.MetaAnswer{}
}

func (d *draft) forgetNodes(c *wire.MetaCommand) wire.MetaAnswer {
	for _, node := range c.Nodes {
		m, _ := d.Member(node)
		if !m.Retired || d.Live(node) {
			return conflict("node %s is not retired, or has a lease", node)
		}
		if !m.Disk.IsZero() {
			d.record(d.putDead(m.Disk, node))
		}
		d.record(d.dropSeen(node))
		d.dropPresented(node)
		d.withdrawNode(node, "removed from the cluster")
		d.Members = drop(d.Members, node, memberNode)
		d.record(Change{Key: []byte(prefixMember + node)})
	}
	return wire.MetaAnswer{}
}
