package chooser

import (
	"slices"
	"time"

	"tidal/node/api"
	"tidal/node/internal/format/wire"
)

const (
	formerFor = 30 * 24 * time.Hour
	maxFormer = 4
)

// noteEndpointCluster stores the cluster id from an endpoint's answer p in the hints, and records
// the previous id as a former cluster. It fails if Options.Cluster fixes the id.
func (s *survey) noteEndpointCluster(p *Probe) error {
	h := &s.hints
	id := p.Status.ClusterID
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
		if s.ranks[address] != rankSilent {
			return false
		}
		if s.changed {
			return true
		}
		_, knownSilent := s.hints.Silent[address]
		return !knownSilent && !s.overdue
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

// Identity is the cluster that a client talks to. A client that switches to a recovered or restored
// cluster gets a new Identity, so a call can compare pointers to see whether the cluster has
// changed meanwhile.
type Identity struct {
	ID     api.ClusterID
	Header []string // the value of api.HeaderCluster
}

// Cluster returns the client's cluster, or nil while that is unknown.
func (ch *Chooser) Cluster() *Identity { return ch.cluster.Load() }

// adoption says what happens to a cluster id that the client has already.
type adoption int

const (
	// keepKnown sets the id only if the client has none yet. It is used for ordinary answers.
	keepKnown adoption = iota
	// replaceKnown overwrites the id. It is used for an id that has passed the checks of Choose or
	// of mayFollowLocked.
	replaceKnown
)

// adopt sets the id of the client's cluster. No other code changes that id. A zero id is ignored.
func (ch *Chooser) adopt(id api.ClusterID, policy adoption) {
	known := ch.cluster.Load()
	if id.IsZero() || (known != nil && known.ID == id) {
		return
	}
	adopted := &Identity{ID: id, Header: []string{id.String()}}
	switch policy {
	case keepKnown:
		ch.cluster.CompareAndSwap(nil, adopted)
	case replaceKnown:
		ch.cluster.Store(adopted)
	}
}

// settledAfter is the number of consecutive probes, ProbeGap apart, that must find another cluster
// at an address before the change counts as permanent.
const settledAfter = 10

func (n *nodeState) noteForeignCluster(id api.ClusterID) {
	if n.foreignID != id {
		n.foreignProbes = 0
	}
	n.foreignID = id
	// Count about one probe in each ProbeGap, because calls send probes too, and far more often.
	if n.foreignProbes == 0 || time.Since(n.lastForeignProbe) >= ProbeGap*9/10 {
		n.foreignProbes++
		n.lastForeignProbe = time.Now()
	}
	n.rank = rankFailed
	n.verified = false
}

// mayFollowLocked reports whether the client should switch to the cluster that has answered a
// probe. If it returns true, the caller must call follow.
//
// The answering cluster counts as a replacement in two cases: it was recovered from the client's
// cluster, or it has answered settledAfter probes and has taken over most of the members'
// addresses. The client still refuses to switch if Options.Cluster fixes the id, if the names of
// the two clusters differ, or if the client's cluster was itself recovered from the answering one.
func (ch *Chooser) mayFollowLocked(p *Probe) bool {
	n := ch.stateLocked(p.Address)
	own := ch.cluster.Load()
	id := p.Status.ClusterID
	if n.foreignProbes == 0 || own == nil || ch.changing {
		return false
	}
	if !wire.RecoveredFrom(id, own.ID) {
		if n.foreignProbes < settledAfter {
			ch.scheduleLocked(ProbeGap)
			return false
		}
		if !ch.hasTakenAddressesLocked(&p.Status) {
			return false
		}
	}
	renamed := ch.name != "" && p.Status.Cluster != "" && p.Status.Cluster != ch.name
	if !ch.o.Cluster.IsZero() || renamed || wire.RecoveredFrom(own.ID, id) {
		ch.refusedSuccessor = &ChangedClusterError{Endpoint: p.Address, Got: id, Want: own.ID}
		return false
	}
	ch.changing = true
	return true
}

// hasTakenAddressesLocked reports whether another cluster has members at more than half of the
// addresses of the client's cluster, as it does after a restore. Answering at a load balancer's
// address is not enough: during an outage, an unrelated node behind the balancer may be the only
// one that answers.
func (ch *Chooser) hasTakenAddressesLocked(other *api.LocalStatus) bool {
	own := ch.members
	if len(own) == 0 {
		own = ch.o.Endpoints
	}
	notTaken := without(own, ch.usable(other.Members)...)
	return 2*len(notTaken) < len(own)
}

// follow switches the client to the cluster that has answered a probe. It calls Options.Changed
// first, before any request goes to that cluster.
func (ch *Chooser) follow(p *Probe) {
	if ch.o.Changed != nil {
		ch.o.Changed(ch.cluster.Load().ID, p.Status.ClusterID)
	}
	ch.mu.Lock()
	defer ch.mu.Unlock()
	ch.adopt(p.Status.ClusterID, replaceKnown)
	ch.changing = false
	for _, n := range ch.nodes {
		n.verified = false
		n.rank = rankSilent
	}
	ch.recordLocked(p)
	ch.preferLocked(p.Address)
}

// Outlook helps a call decide whether to go on after it has reached no node of the client's
// cluster. undecided means that the client may soon switch to another cluster. refusal is set if
// another cluster has replaced the client's, and the client will not switch to it.
func (ch *Chooser) Outlook() (undecided bool, refusal *ChangedClusterError) {
	ch.mu.Lock()
	defer ch.mu.Unlock()
	if ch.refusedSuccessor != nil {
		return false, ch.refusedSuccessor
	}
	for _, address := range ch.order {
		n := ch.stateLocked(address)
		mayBeForeign := n.foreignProbes > 0 || len(n.probes) > 0
		if mayBeForeign && n.foreignProbes < settledAfter {
			undecided = true
		}
	}
	return undecided || ch.changing, nil
}
