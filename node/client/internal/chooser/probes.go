package chooser

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"time"
	"weak"

	"tidal/node/unstable/progress"
	"tidal/node/unstable/sleep"
)

// ProbeGap is the least time between two probes of an address.
const ProbeGap = 500 * time.Millisecond

const (
	followEvery  = time.Second      // between two routine probes, with Options.Follow
	routineEvery = 5 * time.Second  // without it
	searchEvery  = 5 * time.Second  // between two probes of an address, in the search for an owner
	longestPause = 10 * time.Minute // between two routine probes of a cluster that does not answer

	probeOverdue = time.Second // after which a probe counts as unanswered
	probeLimit   = 3 * time.Second
	probePoll    = 20 * time.Millisecond
)

// scheduleLocked sets the time of the next routine probe. The timer does not keep a client alive that nobody has closed.
func (ch *Chooser) scheduleLocked(after time.Duration) {
	if ch.probing.Err() != nil {
		return
	}
	if ch.timer != nil {
		ch.timer.Reset(after)
		return
	}
	ch.heardAt = time.Now()
	self := weak.Make(ch)
	ch.timer = time.AfterFunc(after, func() {
		if alive := self.Value(); alive != nil {
			alive.probeInUse()
		}
	})
}

func (ch *Chooser) probeInUse() {
	ch.mu.Lock()
	defer ch.mu.Unlock()
	every := routineEvery
	if ch.o.Follow {
		every = followEvery
	}
	ch.scheduleLocked(min(max(every, time.Since(ch.heardAt)/10), longestPause))
	if ch.stateLocked(ch.order[0]).former {
		ch.probeAllLocked()
	} else {
		ch.probeLocked(ch.order[0], true)
	}
}

func (ch *Chooser) probeAllLocked() {
	if ch.timer == nil { // no node has answered yet
		return
	}
	for _, address := range ch.candidatesLocked() {
		ch.probeLocked(address, false)
	}
}

// probeLocked starts a probe, unless the last one is recent, and reports whether it did.
func (ch *Chooser) probeLocked(address string, routine bool) bool {
	if ch.probing.Err() != nil || time.Since(ch.stateLocked(address).probedAt) < ProbeGap {
		return false
	}
	ch.startProbeLocked(address, routine)
	return true
}

// startProbeLocked starts a probe. After a routine probe that finds no ready node, all addresses are probed.
//
//nolint:contextcheck,nolintlint // a probe serves all calls, and outlives the one that starts it
func (ch *Chooser) startProbeLocked(address string, routine bool) {
	n, began := ch.stateLocked(address), time.Now()
	n.probedAt = began
	n.probes = append(n.probes, began)
	ch.probes.Go(func() {
		ctx, cancel := progress.WithTimeout(ch.probing, probeLimit)
		defer cancel()
		ch.Record(ch.o.Probe(ctx, address, !routine))
		ch.mu.Lock()
		defer ch.mu.Unlock()
		i := slices.IndexFunc(n.probes, began.Equal) // other probes may have begun at the same time
		n.probes = slices.Delete(n.probes, i, i+1)
		if routine && n.rank != rankReady {
			ch.probeAllLocked()
		}
	})
}

// Record takes the answer to a probe, and follows a cluster that has taken the place of the client's.
func (ch *Chooser) Record(p *Probe) {
	ch.mu.Lock()
	ch.recordLocked(p)
	follows := ch.mayFollowLocked(p)
	ch.mu.Unlock()
	if follows {
		ch.follow(p)
	}
}

func (ch *Chooser) recordLocked(p *Probe) {
	n, id := ch.stateLocked(p.Address), p.Status.ClusterID
	n.rank = p.rank()
	if n.rank == rankApart || errors.Is(p.Err, context.DeadlineExceeded) {
		n.failedAt = p.Began
	}
	if p.Err != nil || id.IsZero() {
		n.strange = 0
		return
	}
	if slices.Contains(ch.o.Endpoints, p.Address) {
		ch.adopt(id, keepKnown)
	}
	if own := ch.cluster.Load(); own == nil || own.ID != id {
		n.noteStranger(id)
		return
	}
	for _, other := range ch.nodes {
		other.strange = 0
	}
	ch.successor = nil
	ch.heardAt = time.Now()
	ch.name = cmp.Or(p.Status.Cluster, ch.name)
	n.node = p.Status.Node
	n.verified = true
	ch.learnMembersLocked(&p.Status)
	ch.reorderLocked(p.Address)
	if n.rank >= rankUnready && slices.Contains(ch.order, p.Address) {
		ch.readyAt = p.Began
		ch.roundTrip = min(p.Took, probeLimit)
	}
}

// AwaitOthers is for a call that has tried every address in vain. It waits a moment for the probes, which may find a member.
func (t *Turn) AwaitOthers(ctx context.Context) {
	for end := time.Now().Add(probeOverdue); len(t.Untried()) == 0 && t.ch.isSearching() && time.Now().Before(end); {
		if !sleep.For(ctx, probePoll) {
			return
		}
	}
}

// isSearching reports whether a probe of an address that calls do not use yet is under way.
func (ch *Chooser) isSearching() bool {
	ch.mu.Lock()
	defer ch.mu.Unlock()
	for address, n := range ch.nodes {
		if len(n.probes) > 0 && !slices.Contains(ch.order, address) {
			return true
		}
	}
	return false
}

// Evidence sums up the probes of an address at which a request waits.
type Evidence struct {
	Failed      bool          // it has left a probe unanswered, or is cut off
	Alternative bool          // some address, perhaps that one, has just answered for a node that can serve
	Slack       time.Duration // the delay that the network and the load explain
}

// Inquire probes for a request that has had no sign of life since a time, and returns what is known so far. urgent means that
// the request has its own reason to leave.
func (ch *Chooser) Inquire(address string, since time.Time, urgent bool) Evidence {
	ch.mu.Lock()
	defer ch.mu.Unlock()
	n := ch.stateLocked(address)
	e := Evidence{Slack: 2 * ch.roundTrip}
	e.Alternative = ch.readyAt.After(since) && time.Since(ch.readyAt) < probeOverdue+e.Slack
	var waited time.Duration
	if i := slices.IndexFunc(n.probes, since.Before); i >= 0 {
		waited = time.Since(n.probes[i])
	}
	e.Failed = n.failedAt.After(since) || waited >= probeOverdue+e.Slack
	if !urgent && !e.Failed && waited < ProbeGap {
		ch.probeSilentLocked(address, time.Since(since))
		return e
	}
	for _, candidate := range ch.candidatesLocked() {
		ch.probeLocked(candidate, false)
	}
	return e
}

// probeSilentLocked probes the address of a silent request. A reverse proxy may give each request to the next node, so in
// the first seconds of the silence it gets a probe for each member.
func (ch *Chooser) probeSilentLocked(address string, silence time.Duration) {
	isMember := slices.Contains(ch.members, address)
	if !ch.probeLocked(address, isMember) || isMember || silence > 2*probeOverdue {
		return
	}
	for range len(ch.members) - 1 {
		ch.startProbeLocked(address, false)
	}
}
