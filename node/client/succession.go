package client

import (
	"time"

	"tidal/node/api"
	"tidal/node/internal/format/wire"
)

// settledAfter is the number of probes in a row, probeGap apart, after which an address belongs to another cluster for good.
const settledAfter = 10

// identity is the cluster that a client talks to. A client that follows a successor gets another identity.
type identity struct {
	id     api.ClusterID
	header []string
}

func newIdentity(id api.ClusterID) *identity { return &identity{id: id, header: []string{id.String()}} }

func (n *nodeState) noteStranger(id api.ClusterID) {
	if n.stranger != id {
		n.strange = 0
	}
	n.stranger = id
	if n.strange == 0 || time.Since(n.strangeAt) >= probeGap*9/10 { // calls probe too, and far more often
		n.strange++
		n.strangeAt = time.Now()
	}
	n.rank = rankFailed
	n.verified = false
}

// mayFollowLocked reports whether a probe has shown that another cluster has taken the place of the client's, and that the
// client is to follow. The caller must then do so.
func (ch *chooser) mayFollowLocked(p *probe) bool {
	n, own, id := ch.stateLocked(p.address), ch.cluster.Load(), p.status.ClusterID
	if n.strange == 0 || own == nil || ch.changing {
		return false
	}
	if !wire.RecoveredFrom(id, own.id) && (n.strange < settledAfter || !ch.hasTakenAddressesLocked(&p.status)) {
		if n.strange < settledAfter {
			ch.scheduleLocked(probeGap)
		}
		return false
	}
	renamed := ch.name != "" && p.status.Cluster != "" && p.status.Cluster != ch.name
	if !ch.c.o.Cluster.IsZero() || renamed || wire.RecoveredFrom(own.id, id) {
		ch.successor = &ChangedClusterError{Endpoint: p.address, Got: id, Want: own.id}
		return false
	}
	ch.changing = true
	return true
}

// hasTakenAddressesLocked reports whether a cluster's members are where those of the client's cluster were, as they are after
// a restore. The address of a load balancer proves nothing: in an outage, a stranger behind it is all that answers.
func (ch *chooser) hasTakenAddressesLocked(other *api.LocalStatus) bool {
	own := ch.members
	if len(own) == 0 {
		own = ch.c.endpoints
	}
	return 2*len(without(own, ch.c.usable(other.Members)...)) < len(own)
}

// follow makes the cluster of a probe the client's. Options.Changed learns that before any request goes there.
func (ch *chooser) follow(p *probe) {
	if ch.c.o.Changed != nil {
		ch.c.o.Changed(ch.cluster.Load().id, p.status.ClusterID)
	}
	ch.mu.Lock()
	defer ch.mu.Unlock()
	ch.cluster.Store(newIdentity(p.status.ClusterID))
	ch.changing = false
	for _, n := range ch.nodes {
		n.verified = false
		n.rank = rankSilent
	}
	ch.recordLocked(p)
	ch.preferLocked(p.address)
}

// outlook is for a call that has met only silence and other clusters. It reports whether the client may be about to follow one
// of those, and returns an error if it never will.
func (ch *chooser) outlook() (undecided bool, refusal *ChangedClusterError) {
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
