package chooser

import (
	"slices"
	"time"
)

const (
	formerFor = 30 * 24 * time.Hour
	maxFormer = 4
)

// noteEndpointCluster takes on the cluster id of an endpoint, and records the last one as former.
func (s *survey) noteEndpointCluster(p *Probe) error {
	h, id := &s.hints, p.Status.ClusterID
	if want := s.ch.o.Cluster; !want.IsZero() {
		return &ChangedClusterError{Endpoint: p.Address, Got: id, Want: want}
	}
	s.changed = !h.Cluster.IsZero()
	if s.changed {
		h.Former = slices.DeleteFunc(h.Former, func(f FormerCluster) bool { return f.Cluster == id })
		h.Former = append(h.Former, FormerCluster{Cluster: h.Cluster, Members: h.Members, Left: time.Now()})
		h.Former = h.Former[max(0, len(h.Former)-maxFormer):]
	}
	h.Cluster = id
	h.Members = nil
	return nil
}

// witnesses returns the addresses at which a former cluster may still answer.
func (s *survey) witnesses() []string {
	var out []string
	if s.changed {
		out = slices.Clone(s.ch.o.Endpoints)
	}
	for _, f := range s.hints.Former {
		out = append(out, s.ch.usable(f.Members)...)
	}
	return out
}

// awaitsWitness reports whether a former cluster may yet answer. The run that sees the change waits as long as it can.
func (s *survey) awaitsWitness() bool {
	return slices.ContainsFunc(s.witnesses(), func(address string) bool {
		_, silent := s.hints.Silent[address]
		return s.ranks[address] == rankSilent && (s.changed || (!silent && !s.overdue))
	})
}

// checkFormer refuses the endpoints' cluster if a node has answered for a former one.
func (s *survey) checkFormer() error {
	if s.first == nil {
		return nil
	}
	for _, f := range s.hints.Former {
		for i := range s.identified {
			if p := &s.identified[i]; p.Status.ClusterID == f.Cluster {
				return &ChangedClusterError{Endpoint: s.first.Address, Got: s.hints.Cluster, Want: f.Cluster, Member: p.Address}
			}
		}
	}
	return nil
}
