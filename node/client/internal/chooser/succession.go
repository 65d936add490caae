package chooser

import (
	"time"

	"tidal/node/api"
	"tidal/node/internal/format/wire"
)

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
	n, own, id := ch.stateLocked(p.Address), ch.cluster.Load(), p.Status.ClusterID
	if n.foreignProbes == 0 || own == nil || ch.changing {
		return false
	}
	if !wire.RecoveredFrom(id, own.ID) && (n.foreignProbes < settledAfter || !ch.hasTakenAddressesLocked(&p.Status)) {
		if n.foreignProbes < settledAfter {
			ch.scheduleLocked(ProbeGap)
		}
		return false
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
	return 2*len(without(own, ch.usable(other.Members)...)) < len(own)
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
		undecided = undecided || (n.foreignProbes < settledAfter && (n.foreignProbes > 0 || len(n.probes) > 0))
	}
	return undecided || ch.changing, nil
}
