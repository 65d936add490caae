package chooser

import (
	"time"

	"tidal/node/api"
	"tidal/node/internal/format/wire"
)

// settledAfter is the number of probes in a row, ProbeGap apart, after which an address belongs to another cluster for good.
const settledAfter = 10

func (n *nodeState) noteStranger(id api.ClusterID) {
	if n.stranger != id {
		n.strange = 0
	}
	n.stranger = id
	if n.strange == 0 || time.Since(n.strangeAt) >= ProbeGap*9/10 { // calls probe too, and far more often
		n.strange++
		n.strangeAt = time.Now()
	}
	n.rank = rankFailed
	n.verified = false
}

// mayFollowLocked reports whether a probe has shown that another cluster has taken the place of the client's, and that the
// client is to follow. The caller must then do so.
func (ch *Chooser) mayFollowLocked(p *Probe) bool {
	n, own, id := ch.stateLocked(p.Address), ch.cluster.Load(), p.Status.ClusterID
	if n.strange == 0 || own == nil || ch.changing {
		return false
	}
	if !wire.RecoveredFrom(id, own.ID) && (n.strange < settledAfter || !ch.hasTakenAddressesLocked(&p.Status)) {
		if n.strange < settledAfter {
			ch.scheduleLocked(ProbeGap)
		}
		return false
	}
	renamed := ch.name != "" && p.Status.Cluster != "" && p.Status.Cluster != ch.name
	if !ch.o.Cluster.IsZero() || renamed || wire.RecoveredFrom(own.ID, id) {
		ch.successor = &ChangedClusterError{Endpoint: p.Address, Got: id, Want: own.ID}
		return false
	}
	ch.changing = true
	return true
}

// hasTakenAddressesLocked reports whether a cluster's members are where those of the client's cluster were, as they are after
// a restore. The address of a load balancer proves nothing: in an outage, a stranger behind it is all that answers.
func (ch *Chooser) hasTakenAddressesLocked(other *api.LocalStatus) bool {
	own := ch.members
	if len(own) == 0 {
		own = ch.o.Endpoints
	}
	return 2*len(without(own, ch.usable(other.Members)...)) < len(own)
}

// follow makes the cluster of a probe the client's. Options.Changed learns that before any request goes there.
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

// Outlook is for a call that has met only silence and other clusters. It reports whether the client may be about to follow one
// of those, and returns an error if it never will.
func (ch *Chooser) Outlook() (undecided bool, refusal *ChangedClusterError) {
	ch.mu.Lock()
	defer ch.mu.Unlock()
	if ch.successor != nil {
		return false, ch.successor
	}
	for _, address := range ch.order {
		n := ch.stateLocked(address)
		undecided = undecided || (n.strange < settledAfter && (n.strange > 0 || len(n.probes) > 0))
	}
	return undecided || ch.changing, nil
}
