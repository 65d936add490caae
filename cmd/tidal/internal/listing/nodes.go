package listing

import (
	"cmp"
	"strconv"

	"tidal/node/api"
	"tidal/node/kit/phrase"
)

// Node is a node in the output of `tidal status` and `tidal node list`.
type Node struct {
	api.Node

	State api.MemberState `json:"state"`
	Why   string          `json:"why,omitempty"`
}

// Nodes returns the members of an overview.
func Nodes(o *api.Overview) []Node {
	out := make([]Node, 0, len(o.Members))
	for i := range o.Members {
		v := &o.Members[i]
		n := Node{Node: api.Node{Member: v.Member, Leads: o.Status.MetaLeader == v.Node}, State: v.State, Why: v.Why}
		if w := o.Status.Window; w != nil {
			n.Owned = w.Nodes[v.Node].Owned
		}
		if l := v.Local; l != nil {
			n.Phase = l.Phase
			n.Claim = l.Claim
			n.Certificates = l.Certificates
			n.Owned = l.Owned
		} else if v.Live {
			n.Node.Silent = v.Error //nolint:staticcheck // the member has a field of that name too
		}
		out = append(out, n)
	}
	return out
}

// Row returns the node's cells: node, state, tables, meta, address, zone, version, incarnation.
func (n *Node) Row() []string {
	var l api.Lease
	incarnation := ""
	if n.Lease != nil {
		l = *n.Lease
		incarnation = l.Incarnation.String()
	}
	meta := MetaRole(n.Voter)
	if n.Leads {
		meta = "leader"
	}
	address := l.Address
	if address == "" {
		address = n.Address
	}
	return []string{
		n.Member.Node, string(n.State), strconv.Itoa(n.Owned), meta, phrase.OrDash(address), phrase.OrDash(cmp.Or(l.Zone, n.Zone)), phrase.OrDash(l.Version), phrase.OrDash(incarnation),
	}
}

// MetaRole names a node's role in the metadata.
func MetaRole(voter bool) string {
	if voter {
		return "voter"
	}
	return "learner"
}
