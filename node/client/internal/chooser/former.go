package chooser

import (
	"slices"
	"time"
)

const (
	formerFor = 30 * 24 * time.Hour
	maxFormer = 4
)

// noteEndpointCluster stores the cluster id from an endpoint's answer p in the hints, and records
// the previous id as a former cluster. It fails if Options.Cluster fixes the id.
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

// formerAddresses returns the addresses at which a former cluster may still answer.
func (s *survey) formerAddresses() []string {
	var out []string
	if s.changed {
		out = slices.Clone(s.ch.o.Endpoints)
	}
	for _, f := range s.hints.Former {
		out = append(out, s.ch.usable(f.Members)...)
	}
	return out
}

// awaitsFormerCluster reports whether the survey should keep waiting for an answer from a former
// cluster. The survey that first sees the new cluster id waits until its time runs out. Later
// surveys wait only for chooseLimit, and not for addresses that are known to be silent.
func (s *survey) awaitsFormerCluster() bool {
	return slices.ContainsFunc(s.formerAddresses(), func(address string) bool {
		_, silent := s.hints.Silent[address]
		return s.ranks[address] == rankSilent && (s.changed || (!silent && !s.overdue))
	})
}

// checkFormer returns an error if a former cluster still answers somewhere. In that case the
// cluster at the endpoints has not replaced it, and must not be used.
func (s *survey) checkFormer() error {
	if s.first == nil {
		return nil
	}
	for _, f := range s.hints.Former {
		for i := range s.identified {
			if p := &s.identified[i]; p.Status.ClusterID == f.Cluster {
				return &ChangedClusterError{
					Endpoint: s.first.Address,
					Got:      s.hints.Cluster,
					Want:     f.Cluster,
					Member:   p.Address,
				}
			}
		}
	}
	return nil
}
