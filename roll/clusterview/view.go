package clusterview

import (
	"net/url"
	"slices"
	"time"

	"tidal/roll/internal/machine"
)

// KindGeneric is the kind of a cluster that is not tidal. A roll knows only the reachability,
// readiness and incarnation of its nodes, and nothing of tables, owners or refused requests.
const KindGeneric = "generic"

// View is a snapshot of a cluster. It combines the membership that a quorum has confirmed with each
// node's own report.
type View struct {
	Kind string // KindGeneric, or "" for tidal
	// Quorum is the number of nodes of a generic cluster that must be ready.
	Quorum int
	// Canary is the command of a generic cluster's canary, if it has one.
	Canary string
	// Profile names the built-in profile of a generic cluster, if it has one. Its check "safe" then
	// knows which nodes the system can spare.
	Profile    string
	At         time.Time // the time at which the queries began
	Cluster    string
	ClusterID  string
	MetaLeader string // set only for a tidal cluster
	Nodes      []Node // every member, in the order of their ids
	Tables     []Table

	// LinksSkipped is set if the links between the nodes were not probed. Such a view cannot permit a stop.
	LinksSkipped bool
}

// These are the roles of a node. In a tidal cluster, they describe its role in the metadata's raft
// group.
const (
	RoleLeader   = "leader"
	RoleFollower = "follower"
	RoleUnknown  = "unknown" // the node or its leader probe does not answer
)

// GroupUnknown is the group of a node whose group probe has never answered. The node may belong to
// any group.
const GroupUnknown = "?"

// Node is a member in a view.
type Node struct {
	ID      string
	Address string
	Zone    string
	Version string
	Disk    string
	// Incarnation identifies the node's current process, as its peers know it. It is empty if the
	// node has no lease.
	Incarnation string
	// Binary is the SHA-256 of the running binary. It is empty unless the node was asked for it.
	Binary    string
	Draining  bool
	MetaVoter bool
	// Leads is set if a node of a generic cluster counts as a leader.
	Leads bool
	// OutsideQuorum is set if a node of a generic cluster does not count towards View.Quorum, such as a learner or a
	// delayed replica. Only a profile sets it.
	OutsideQuorum bool
	// Role is the result of a generic node's leader probe. It is empty if there is no such probe.
	Role string
	// SystemRole is the role in the system's own words, such as "sync standby". Only a profile sets it.
	SystemRole string
	// RoleError is the reason why a generic node's leader probe cannot run.
	RoleError string
	// Group is a generic node's group, if it has one. Two nodes of one group are never stopped
	// together.
	Group string
	// Machine names the machine of a node that shares it with others of the cluster. The caller of
	// plans.New sets it for a roll that reboots, and those nodes then stop together.
	Machine string

	Silent string   // error of a node that did not answer
	Owned  int      // the number of tables that it owns, by its own report
	Wrong  []string // reasons that it is not ready
	Claim  string   // who has claimed its drain; empty if nobody has, or if a roll has
	CutOff bool     // it answers, but its peers cannot reach it or reject it

	Unreached []string // the live peers that it cannot reach
	// Unfit is set if the node reports that it acknowledges no writes, or that it is about to stop.
	Unfit    bool
	Crashing bool // it has crashed repeatedly in the last minutes
}

// Live reports whether the node has a lease and answered.
func (n *Node) Live() bool { return n.Incarnation != "" && n.Silent == "" }

// Ready reports whether the node may be sent traffic.
func (n *Node) Ready() bool { return n.Live() && len(n.Wrong) == 0 }

// Why returns the reason why the node is not ready, or otherwise says that it is draining or ready.
func (n *Node) Why() string {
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

// Host returns the host in the node's address, which is a URL or, in a recipe, a host itself.
func (n *Node) Host() string {
	if u, err := url.Parse(n.Address); err == nil && u.Hostname() != "" {
		return u.Hostname()
	}
	return n.Address
}

// Table is a table in a view.
type Table struct {
	Name     string
	Owner    string
	Place    string // the preferred owner
	Moving   bool   // a replica is being added or removed
	Replicas []Replica

	Closed  bool             // an unfinished restore has closed it to clients
	Lagging []LaggingReplica // the replicas that are not level, as far as their lag is known
}

// HasReplicaOn reports whether the table has a replica on one of the nodes.
func (t *Table) HasReplicaOn(nodes []string) bool {
	return slices.ContainsFunc(t.Replicas, func(r Replica) bool { return slices.Contains(nodes, r.Node) })
}

// Replica is a copy of a table that counts for its quorum.
type Replica struct {
	Node  string
	Level bool // it has applied all entries committed before View.At
}

// LaggingReplica says how far a replica is from being level.
type LaggingReplica struct {
	Node           string
	MissingEntries uint64
	SnapshotBytes  uint64 // These have arrived of a snapshot. It is 0 without one.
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

// Leads reports whether a node leads the metadata or a generic cluster.
func (v *View) Leads(id string) bool {
	n, ok := v.Node(id)
	return v.MetaLeader == id || (ok && n.Leads)
}

// IDs returns the ids of all members.
func (v *View) IDs() []string {
	ids := make([]string, len(v.Nodes))
	for i := range v.Nodes {
		ids[i] = v.Nodes[i].ID
	}
	return ids
}

// ClosedTables returns the names of the tables that an unfinished restore has closed to clients.
func (v *View) ClosedTables() []string {
	var closed []string
	for i := range v.Tables {
		if v.Tables[i].Closed {
			closed = append(closed, v.Tables[i].Name)
		}
	}
	return closed
}

// System returns "tidal", the name of a built-in profile, or "" for a recipe without a profile.
func (v *View) System() string {
	if v.Kind == KindGeneric {
		return v.Profile
	}
	return machine.SystemTidal
}
