package roll

import (
	"slices"
	"time"
)

// View is a snapshot of a cluster, from a quorum and from each node.
type View struct {
	Kind       string    // KindGeneric, or "" for tidal
	Quorum     int       // generic only: the number of nodes that must be ready
	Canary     string    // generic only: the canary's command, or ""
	At         time.Time // start of the queries
	Cluster    string
	ClusterID  string
	MetaLeader string // tidal only
	Nodes      []Node // every member, in the order of their ids
	Tables     []Table
}

// The roles of a node. In a tidal cluster they refer to the metadata.
const (
	RoleLeader   = "leader"
	RoleFollower = "follower"
	RoleUnknown  = "unknown" // the node or its leader probe does not answer
)

// GroupUnknown is the group of a node that has never told it. The node may belong to any group.
const GroupUnknown = "?"

// Node is a member in a view.
type Node struct {
	ID          string
	Address     string
	Zone        string
	Version     string
	Disk        string
	Incarnation string // as its peers know it; "": it has no lease
	Binary      string // SHA-256 of the running binary; "": not queried
	Draining    bool
	MetaVoter   bool
	Leads       bool   // generic only
	Role        string // generic only: by its leader probe; "": it has none
	RoleError   string // generic only: the reason that its leader probe cannot run
	Group       string // generic only: nodes of one group are never down together; "": none

	Silent string   // error of a node that did not answer
	Owned  int      // number of tables, by its own report
	Wrong  []string // reasons that it is not ready
	Claim  string   // holder of its drain claim, other than a roll
	CutOff bool     // it answers, but its peers cannot reach it or reject it
}

// Live reports whether the node has a lease and answered.
func (n *Node) Live() bool { return n.Incarnation != "" && n.Silent == "" }

// available reports whether the node counts for a quorum. A draining node may be about to stop.
func (n *Node) available() bool { return n.Live() && !n.Draining && !n.CutOff }

// Ready reports whether the node may be sent traffic.
func (n *Node) Ready() bool { return n.Live() && len(n.Wrong) == 0 }

// why describes the node's readiness.
func (n *Node) why() string {
	switch {
	case n.Silent != "":
		return n.Silent
	case n.Incarnation == "":
		return "it has no lease"
	case len(n.Wrong) > 0:
		return n.Wrong[0]
	case n.Draining:
		return "it drains"
	}
	return "it is ready"
}

// Table is a table in a view.
type Table struct {
	Name     string
	Owner    string
	Place    string
	Moving   bool // a replica is being added or removed
	Replicas []Replica
}

// Replica is a copy of a table that counts for its quorum.
type Replica struct {
	Node  string
	Level bool // it has applied all entries committed before View.At
}

// Node returns the node with that id.
func (v *View) Node(id string) (*Node, bool) {
	for i := range v.Nodes {
		if v.Nodes[i].ID == id {
			return &v.Nodes[i], true
		}
	}
	return nil, false
}

// leads reports whether a node leads the metadata or a generic cluster.
func (v *View) leads(id string) bool {
	n, ok := v.Node(id)
	return v.MetaLeader == id || (ok && n.Leads)
}

// role returns a node's role, or "" if it has none.
func (v *View) role(n *Node) string {
	switch {
	case v.Kind == KindGeneric:
		return n.Role
	case v.MetaLeader == n.ID:
		return RoleLeader
	case n.MetaVoter:
		return RoleFollower
	}
	return ""
}

// othersSilent reports whether a node other than the given ones did not answer.
func (v *View) othersSilent(some []string) bool {
	return slices.ContainsFunc(v.Nodes, func(n Node) bool { return n.Silent != "" && !slices.Contains(some, n.ID) })
}

// IDs returns the ids of all members.
func (v *View) IDs() []string {
	ids := make([]string, len(v.Nodes))
	for i := range v.Nodes {
		ids[i] = v.Nodes[i].ID
	}
	return ids
}

// quorum returns the size of a majority.
func quorum(voters int) int { return voters/2 + 1 }

// voters returns all metadata voters, and those that remain available without the given nodes.
func (v *View) voters(without []string) (all, kept []string) {
	for i := range v.Nodes {
		n := &v.Nodes[i]
		if !n.MetaVoter {
			continue
		}
		all = append(all, n.ID)
		if n.available() && !slices.Contains(without, n.ID) {
			kept = append(kept, n.ID)
		}
	}
	return all, kept
}

// remainingReplicas returns the available nodes with a level replica of the table, except the given nodes.
func (v *View) remainingReplicas(t *Table, without []string) []string {
	var out []string
	for _, r := range t.Replicas {
		n, known := v.Node(r.Node)
		if known && n.available() && r.Level && !slices.Contains(without, r.Node) {
			out = append(out, r.Node)
		}
	}
	return out
}
