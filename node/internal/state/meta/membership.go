package meta

import (
	"fmt"
	"slices"
	"strings"

	"tidal/node/api"
	"tidal/node/internal/format/wire"
)

func conflict(format string, args ...any) wire.MetaAnswer {
	return wire.MetaAnswer{Code: api.CodeConflict, Message: fmt.Sprintf(format, args...)}
}

func noNode(node string) wire.MetaAnswer {
	e := api.NoNode(node)
	return wire.MetaAnswer{Code: e.Code, Message: e.Message}
}

// newReplica allocates a raft id. Ids are never reused: a delayed response from the old replica would
// credit the new one with entries that it lacks.
func (d *draft) newReplica() uint64 {
	id := d.NextReplica
	d.NextReplica++
	d.record(Change{Key: []byte(keyNextReplica), Value: appendCounter(d.NextReplica)})
	return id
}

// admit adds a node with an empty disk as a member, or registers a member's replacement disk.
func (d *draft) admit(c *wire.MetaCommand) wire.MetaAnswer {
	j := c.Joiner
	m, known := d.Member(j.Node)
	switch {
	case api.CheckNode(j.Node) != nil || j.Disk.IsZero() || j.Address == "":
		return refuse("node %q cannot be admitted with disk %s and address %q", j.Node, j.Disk, j.Address)
	case d.Dead(j.Disk):
		return conflict("disk %s of node %s was replaced, and can never be used again: wipe it", j.Disk, j.Node)
	case m.Leaving:
		return conflict("node %s is being removed: it can join again when that is done", j.Node)
	case known && m.Disk == j.Disk && !m.Last.IsZero():
		return conflict("disk %s ran as %s, and has lost the data of that run: it went back in time", j.Disk, m.Last)
	case known && m.Disk == j.Disk:
		return wire.MetaAnswer{Replica: m.Replica}
	case known && !m.Disk.IsZero():
		return conflict("node %s is known here with disk %s, and comes with the empty disk %s: "+
			"if its data is gone for good, `tidal node replace %s` lets it back in", j.Node, m.Disk, j.Disk, j.Node)
	case !known && c.Known:
		return conflict("node %s is not a member of cluster %s: set cluster.join to have it admitted", j.Node, d.Formation.Cluster)
	case !known && d.unenrolled(j.Node):
		return conflict("node %s has no key in the registry of certificates: it needs `tidal certs token node %s=HOST` and `tidal join`", j.Node, j.Node)
	case !known:
		m = wire.Member{Node: j.Node, Replica: d.newReplica()}
	}
	m.Disk = j.Disk
	m.Address = j.Address
	m.Zone = j.Zone
	d.record(d.putMember(m))
	return wire.MetaAnswer{Changed: true, Replica: m.Replica}
}

// replaceDisk permanently retires a member's disk and its replicas. It adds replicas with new ids, which
// are filled when the node returns with an empty disk.
func (d *draft) replaceDisk(node string) wire.MetaAnswer {
	m, known := d.Member(node)
	switch {
	case !known:
		return noNode(node)
	case m.Leaving:
		return conflict("node %s is being removed: `tidal node remove %s --cancel` keeps it", node, node)
	case m.Disk.IsZero():
		return wire.MetaAnswer{Replica: m.Replica}
	}
	if l, held := d.Lease(node); held {
		return conflict("node %s is alive as %s: only a lost disk can be replaced", node, l.Incarnation)
	}
	if why := d.quorumLoss(m); why != "" {
		return conflict("the disk of node %s is not to be replaced: %s", node, why)
	}
	d.record(d.putDead(m.Disk, node))
	if _, seen := d.Seen(node); seen {
		d.record(d.dropSeen(node))
	}
	m.Disk = api.DiskID{}
	m.Last = api.Incarnation{}
	m.Left = false
	m.Replica = d.newReplica()
	m.Promoting = m.WillVote()
	m.Voter = false
	d.record(d.putMember(m))
	for _, t := range d.Tables {
		r, holds := t.Replica(node)
		if !holds || r.Leaving {
			continue // no replica to replace
		}
		next := *t
		next.Replicas = slices.Clone(t.Replicas)
		for i := range next.Replicas {
			if next.Replicas[i].Node == node {
				next.Replicas[i].Leaving = true
			}
		}
		next.Replicas = append(next.Replicas, wire.Replica{Node: node, ID: d.newReplica()})
		d.record(d.putTable(&next))
	}
	return wire.MetaAnswer{Changed: true, Replica: m.Replica}
}

// moveReplica starts moving a table's replica to another node, or reverses a move in progress.
func (d *draft) moveReplica(c *wire.MetaCommand) wire.MetaAnswer {
	t, exists := d.Table(c.Table)
	if !exists {
		return wire.MetaAnswer{Code: api.CodeTableNotFound, Message: "the table no longer exists"}
	}
	from, held := t.Replica(c.From)
	to, there := t.Replica(c.To)
	_, leaves := d.Member(c.From)
	m, comes := d.Member(c.To)
	switch {
	case !leaves:
		return noNode(c.From)
	case !comes:
		return noNode(c.To)
	case there && !to.Leaving && (!held || from.Leaving):
		return wire.MetaAnswer{Table: t.ID} // already done or in progress
	case !held:
		return conflict("node %s holds no replica of table %s", c.From, t.Name)
	case m.Leaving:
		return conflict("node %s is being removed: it cannot be given a replica", c.To)
	case c.From == c.To:
		return refuse("table %s: from and to are both node %s", t.Name, c.From)
	}
	next := *t
	next.Replicas = slices.Clone(t.Replicas)
	next.Reason = wire.ReasonOperator
	back := there && to.Leaving && !from.Voter && !from.Leaving
	switch {
	case back:
		return d.moveBack(&next, from, to)
	case there:
		return conflict("node %s holds a replica of table %s already", c.To, t.Name)
	case t.Moving():
		return conflict("a replica of table %s is already moving: %s", t.Name, t.Moves())
	default:
		if m.Disk.IsZero() {
			return conflict("node %s has no disk yet: it cannot be given a replica", c.To)
		}
		if l, live := d.Lease(c.To); !live || l.Draining {
			return conflict("node %s has no live lease, or is draining: it cannot be given a replica", c.To)
		}
		next.Replicas = append(next.Replicas, wire.Replica{Node: c.To, ID: d.newReplica()})
	}
	next.Replicas[replicaIndex(&next, from.ID)].Leaving = true
	d.record(d.putTable(&next))
	return wire.MetaAnswer{Changed: true, Table: t.ID}
}

// moveBack reverses a move: the incoming replica leaves, and the outgoing one stays.
func (d *draft) moveBack(t *wire.Table, incoming, outgoing wire.Replica) wire.MetaAnswer {
	if d.Level >= wire.LevelScale {
		if d.Lost(outgoing) {
			return conflict("the replica of table %s on node %s was lost with its disk", t.Name, outgoing.Node)
		}
		d.newReplica() // raises the layout
	}
	t.Replicas[replicaIndex(t, incoming.ID)].Leaving, t.Replicas[replicaIndex(t, outgoing.ID)].Leaving = true, false
	d.record(d.putTable(t))
	return wire.MetaAnswer{Changed: true, Table: t.ID}
}

func replicaIndex(t *wire.Table, id uint64) int {
	return slices.IndexFunc(t.Replicas, func(r wire.Replica) bool { return r.ID == id })
}

// settleMeta records the promotions and demotions that the meta group has settled on.
func (d *draft) settleMeta(c *wire.MetaCommand) wire.MetaAnswer {
	changed := false
	for _, m := range d.Members {
		if votes := slices.Contains(c.Voters, m.Replica); (m.Promoting && votes) || (m.Demoting && !votes) {
			m.Voter = votes
			m.Promoting = false
			m.Demoting = false
			changed = true
			d.record(d.putMember(m))
		}
	}
	return wire.MetaAnswer{Table: c.Table, Changed: changed}
}

// settle records the configuration that a table's group has applied: it updates the voters, and deletes
// the leaving replicas that the group has removed.
func (d *draft) settle(c *wire.MetaCommand) wire.MetaAnswer {
	if c.Table == api.MetaGroup {
		return d.settleMeta(c)
	}
	t, exists := d.Table(c.Table)
	if !exists || c.Index <= t.Settled {
		return wire.MetaAnswer{Table: c.Table} // a stale report
	}
	next := *t
	next.Settled = c.Index
	next.Replicas = nil
	for _, r := range t.Replicas {
		voter := slices.Contains(c.Voters, r.ID)
		if r.Leaving && !voter && !slices.Contains(c.Learners, r.ID) {
			continue
		}
		r.Voter = voter
		next.Replicas = append(next.Replicas, r)
	}
	if slices.Equal(next.Replicas, t.Replicas) {
		return wire.MetaAnswer{Table: t.ID}
	}
	if !next.Moving() {
		next.Reason = wire.ReasonOperator
	}
	d.record(d.putTable(&next))
	return wire.MetaAnswer{Changed: true, Table: t.ID}
}

// Seen returns the last recorded start counter and pass number of a node's disk.
func (v *View) Seen(node string) (wire.Sighting, bool) { return find(v.seen, node, seenNode) }

func seenNode(s wire.Sighting) string { return s.Incarnation.Node }

func (v *View) putSeen(s wire.Sighting) Change {
	v.seen = put(v.seen, s, seenNode)
	return Change{Key: []byte(prefixSeen + seenNode(s)), Value: wire.AppendSighting(nil, &s)}
}

func (v *View) dropSeen(node string) Change {
	v.seen = drop(v.seen, node, seenNode)
	return Change{Key: []byte(prefixSeen + node)}
}

// recordDiskProgress records the start counter and pass number of a member's disk. Both only increase:
// older reports and those about another disk are ignored.
func (d *draft) recordDiskProgress(s wire.Sighting) wire.MetaAnswer {
	m, known := d.Member(seenNode(s))
	if !known || m.Disk != s.Disk || s.Disk.IsZero() {
		return wire.MetaAnswer{}
	}
	old, noted := d.Seen(m.Node)
	if noted && old.Disk == s.Disk {
		if s.Incarnation.Start < old.Incarnation.Start || s.Pass < old.Pass || (s.Incarnation.Start == old.Incarnation.Start && s.Pass == old.Pass) {
			return wire.MetaAnswer{}
		}
	}
	d.record(d.putSeen(s))
	return wire.MetaAnswer{Changed: true}
}

// quorumLoss describes a group that would permanently lose its quorum without a member's disk, or returns "".
func (d *draft) quorumLoss(m wire.Member) string {
	var all, left []string
	for _, o := range d.Members {
		if o.Voter || o.Promoting {
			all = append(all, o.Node)
			if o.Voter && o.Node != m.Node && !o.Disk.IsZero() {
				left = append(left, o.Node)
			}
		}
	}
	if slices.Contains(all, m.Node) && !majority(left, all) {
		return "the meta group " + quorumText(left, all)
	}
	for _, t := range d.Tables {
		if why := d.tableQuorumLoss(t, m.Node); why != "" {
			return why
		}
	}
	return ""
}

// tableQuorumLoss is quorumLoss for one table. The group of a shrinking table may be ahead of the record,
// so the voters must keep a majority both with and without the leaving ones.
func (d *draft) tableQuorumLoss(t *wire.Table, node string) string {
	var voters, staying []uint64
	for _, r := range t.Replicas {
		if r.Voter {
			voters = append(voters, r.ID)
		}
		if !r.Leaving {
			staying = append(staying, r.ID)
		}
	}
	why := d.QuorumLoss(t, voters, node)
	if why == "" && d.Level >= wire.LevelScale && len(staying) < len(voters) {
		return d.QuorumLoss(t, staying, node)
	}
	return why
}

// QuorumLoss explains why a table with these voters would permanently lose its quorum without a node's
// disk. It returns "" if the quorum survives or the node holds no voter.
func (v *View) QuorumLoss(t *wire.Table, voters []uint64, node string) string {
	var all, left []string
	for _, id := range voters {
		r, known := replicaOf(t, id)
		if !known {
			all = append(all, "a replica that is gone")
			continue
		}
		all = append(all, r.Node)
		newest, _ := t.Replica(r.Node)
		// At level 1 the verdict must be that of release 0.1.0, whose stored log may be replayed.
		lost := newest.ID != id || (v.Level >= wire.LevelScale && v.Lost(r))
		if m, _ := v.Member(r.Node); r.Node != node && !m.Disk.IsZero() && !lost {
			left = append(left, r.Node)
		}
	}
	if !slices.Contains(all, node) || majority(left, all) {
		return ""
	}
	return "table " + t.Name + " " + quorumText(left, all)
}

func replicaOf(t *wire.Table, id uint64) (wire.Replica, bool) {
	if i := replicaIndex(t, id); i >= 0 {
		return t.Replicas[i], true
	}
	return wire.Replica{}, false
}

func majority(some, all []string) bool { return len(some) > len(all)/2 }

func quorumText(left, all []string) string {
	without := "none"
	if len(left) > 0 {
		without = strings.Join(left, ", ")
	}
	return fmt.Sprintf("needs %d of its %d voters (%s), and without that disk it would have %d (%s)",
		len(all)/2+1, len(all), strings.Join(all, ", "), len(left), without)
}
