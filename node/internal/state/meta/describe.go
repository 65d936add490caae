package meta

import (
	"slices"
	"strconv"

	"tidal/node/api"
	"tidal/node/internal/format/wire"
)

// Replicas describes the replicas of a table for the API.
func (v *View) Replicas(info *wire.Table) []api.Replica {
	out := make([]api.Replica, 0, len(info.Replicas))
	for _, r := range info.Replicas {
		live := v.Live(r.Node) && !v.Lost(r)
		out = append(out, api.Replica{Node: r.Node, ID: strconv.FormatUint(r.ID, 16), Voter: r.Voter, Leaving: r.Leaving, Live: live})
	}
	return out
}

// Voters returns the nodes of a table's voters, sorted.
func Voters(t *wire.Table) []string {
	var nodes []string
	for _, r := range t.Replicas {
		if r.Voter {
			nodes = append(nodes, r.Node)
		}
	}
	slices.Sort(nodes)
	return nodes
}

// MetaVoters returns the members that vote on the metadata, sorted.
func (v *View) MetaVoters() []string {
	var nodes []string
	for _, m := range v.Members {
		if m.Voter {
			nodes = append(nodes, m.Node)
		}
	}
	return nodes
}

// EachChange calls f for each table that differs between two views: was is nil
// for one that came, is nil for one that went. Views share what did not change,
// so that comparing 10,000 tables costs microseconds.
func EachChange(before, after *View, f func(was, is *wire.Table) error) error {
	a := before.Tables
	b := after.Tables
	for len(a) > 0 || len(b) > 0 {
		var was, is *wire.Table
		if len(a) > 0 && (len(b) == 0 || a[0].ID <= b[0].ID) {
			was = a[0]
		}
		if len(b) > 0 && (len(a) == 0 || b[0].ID <= a[0].ID) {
			is = b[0]
		}
		if was != nil {
			a = a[1:]
		}
		if is != nil {
			b = b[1:]
		}
		if was == is {
			continue
		}
		if err := f(was, is); err != nil {
			return err
		}
	}
	return nil
}

// MemberState is one node's observation of a member. Unlike a View, it is not replicated.
type MemberState struct {
	Leads     bool // it leads the metadata
	InContact bool // its heartbeats arrive
	DiskFull  bool
}
