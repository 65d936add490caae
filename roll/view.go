package roll

import (
	"slices"
	"time"

	"tidal/node/unstable/quorum"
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

	linksSkipped bool // see withoutLinkProbes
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

	unreached     []string // the live peers that it cannot reach
	linksUnprobed bool     // its release cannot probe links, so unreached may be incomplete
	unfit         bool     // by its own report it acknowledges no writes, or is about to stop
	crashing      bool     // it has crashed repeatedly in the last minutes
}

// Live reports whether the node has a lease and answered.
func (n *Node) Live() bool { return n.Incarnation != "" && n.Silent == "" }

// available reports whether the node counts for a quorum. A draining node may be about to stop.
func (n *Node) available() bool { return n.Live() && !n.Draining && !n.CutOff && !n.unfit }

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

// availableNodes returns the nodes that count for quorums, with their broken links.
func (v *View) availableNodes() quorum.Nodes {
	nodes := quorum.Nodes{}
	for i := range v.Nodes {
		if n := &v.Nodes[i]; n.available() {
			nodes[n.ID] = n.unreached
		}
	}
	return nodes
}

// metadataGroup returns the voters of the metadata.
func (v *View) metadataGroup() quorum.Group {
	var group quorum.Group
	for i := range v.Nodes {
		if v.Nodes[i].MetaVoter {
			group.Voters = append(group.Voters, v.Nodes[i].ID)
		}
	}
	return group
}

// group returns the voters of the table.
func (t *Table) group() quorum.Group {
	var group quorum.Group
	for _, r := range t.Replicas {
		group.Voters = append(group.Voters, r.Node)
		if !r.Level {
			group.Unusable = append(group.Unusable, r.Node)
		}
	}
	return group
}

// groupsOn returns the groups in which any of the nodes votes.
func (v *View) groupsOn(nodes []string) []quorum.Group {
	var groups []quorum.Group
	metadata := v.metadataGroup()
	if slices.ContainsFunc(metadata.Voters, func(id string) bool { return slices.Contains(nodes, id) }) {
		groups = append(groups, metadata)
	}
	for i := range v.Tables {
		if t := &v.Tables[i]; t.on(nodes) {
			groups = append(groups, t.group())
		}
	}
	return groups
}
