package api

import (
	"fmt"
	"slices"

	"tidal/node/rules/finding"
)

// Finding is a current or impending fault of a cluster, or work that an operator has yet to finish.
type Finding struct {
	Severe  bool       `json:"severe,omitempty"`  // requests fail or may be lost; else it is a warning
	Planned bool       `json:"planned,omitempty"` // ordered by an operator, or only advice, so the cluster does not count as degraded
	Text    string     `json:"text"`
	Node    string     `json:"node,omitempty"`   // node that it concerns, if any
	Tables  TableState `json:"tables,omitempty"` // state of the tables that it concerns, if any
	Kind    string     `json:"kind,omitempty"`   // as in the metric tidal_cluster_findings; later releases add kinds
}

// Findings lists all that is wrong with the cluster: first what is severe, then what else degrades it,
// and then the rest. `tidal status`, `tidal check`, `tidal top` and the metrics all show this list, so a
// new warning belongs here and not into one of them.
func (o *Overview) Findings() []Finding {
	s := &o.Status
	out := s.metadataFindings()
	for i := range o.Members { // early, because a missing node causes the other findings
		out = append(out, o.Members[i].findings()...)
	}
	for _, r := range s.Refusals {
		text := fmt.Sprintf("node %s is refused by %s: %s", r.Node, r.By, r.Reason)
		out = append(out, Finding{Kind: finding.NodeRefused, Node: r.Node, Text: text})
	}
	out = slices.Concat(out, s.toleranceFindings(), s.tableFindings(), s.limitFindings(), o.rollFindings(), o.binaryFindings())
	if s.Window != nil {
		out = append(out, s.Window.Findings...)
	}
	postponeFinalize(out)
	out = slices.Concat(out, o.placementFindings(), o.certificateFindings())
	slices.SortStableFunc(out, func(a, b Finding) int { return b.urgency() - a.urgency() })
	return out
}

func (f *Finding) urgency() int {
	switch {
	case f.Severe:
		return 2
	case !f.Planned:
		return 1
	}
	return 0
}

// Degraded reports whether there is a finding that is neither ordered by an operator nor only advice.
func Degraded(all []Finding) bool {
	return slices.ContainsFunc(all, func(p Finding) bool { return !p.Planned })
}

// advice returns a finding that does not degrade the cluster.
func advice(kind, format string, args ...any) Finding {
	return Finding{Kind: kind, Planned: true, Text: fmt.Sprintf(format, args...)}
}

// concerning sets the node of some findings.
func concerning(node string, findings ...Finding) []Finding {
	for i := range findings {
		findings[i].Node = node
	}
	return findings
}

// metadataFindings reports that the node which gave the status has no working metadata.
func (s *Status) metadataFindings() []Finding {
	var out []Finding
	switch {
	case s.ClusterID.IsZero():
		out = append(out, Finding{Kind: finding.NotReady, Severe: true, Node: s.Node, Text: "node " + s.Node + " is in no cluster yet: " + s.Waiting})
	case s.Waiting != "":
		out = append(out, Finding{Kind: finding.NotReady, Severe: true, Node: s.Node, Text: "node " + s.Node + " waits: " + s.Waiting})
	}
	if s.MetaLeader == "" {
		out = append(out, Finding{Kind: finding.NoLeader, Severe: true, Text: "the metadata has no leader: no lease is granted, no table is made"})
	}
	return out
}

// KeepDiskHint is the advice for a node whose disk cannot be used. A single node cannot know
// whether that disk is the last copy, so the hint leaves the verdict to a quorum.
//
// Deprecated: internal to tidal.
func KeepDiskHint(node string) string {
	return "keep its data directory, stop the node, and run `tidal node replace " + node + "`, which asks the other nodes whether they have all data; " +
		MajorityLostHint
}

// MajorityLostHint is the advice for a cluster that cannot reach a quorum again.
const MajorityLostHint = "if most disks are lost or refused, `tidal cluster recover` builds a new cluster from the remaining ones"

// LostWritesHint is the advice for a node that holds acknowledged writes which its cluster has lost.
const LostWritesHint = "keep this disk, and copy the rows out as \"Acknowledged writes are lost\" in docs/repair/disasters.md shows"
