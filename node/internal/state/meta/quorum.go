package meta

import (
	"fmt"
	"slices"
	"strings"

	"tidal/node/internal/format/wire"
)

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
