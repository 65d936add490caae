package chooser

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"time"
	"weak"

	"tidal/node/api"
	"tidal/node/kit/progress"
	"tidal/node/kit/sleep"
)

// ProbeGap is the least time between two probes of an address.
const ProbeGap = 500 * time.Millisecond

const (
	// followEvery is the interval of routine probes with Options.Follow.
	followEvery = time.Second
	// routineEvery is the interval of routine probes without Options.Follow.
	routineEvery = 5 * time.Second
	// searchEvery is the least time between two probes of an address while AddressOf looks for a node.
	searchEvery = 5 * time.Second
	// longestPause caps the interval of routine probes, which grows while the cluster does not answer.
	longestPause = 10 * time.Minute

	// probeOverdue is the time after which a running probe counts as unanswered.
	probeOverdue = time.Second
	probeLimit   = 3 * time.Second
	probePoll    = 20 * time.Millisecond
)

// scheduleLocked sets the time of the next routine probe. The timer holds only a weak pointer, so a
// client that was never closed can still be garbage collected.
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

// startProbeLocked starts a probe. After a routine probe that finds no ready node, all addresses
// are probed.
//
//nolint:contextcheck,nolintlint // a probe serves all calls, and outlives the one that starts it
func (ch *Chooser) startProbeLocked(address string, routine bool) {
	n := ch.stateLocked(address)
	began := time.Now()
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

// Record stores the result of the probe p. If p shows that another cluster has replaced the
// client's, Record switches to the new cluster, provided that mayFollowLocked allows it.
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
	n := ch.stateLocked(p.Address)
	id := p.Status.ClusterID
	n.rank = p.rank()
	if isAnswered := p.Err == nil || api.CodeOf(p.Err) != ""; isAnswered { // A proxy refuses probes.
		n.releaseChecked = !api.IsTooOld(p.Status.Version)
	}
	if n.rank == rankCutOff || errors.Is(p.Err, context.DeadlineExceeded) {
		n.failedAt = p.Began
	}
	if p.Err != nil || id.IsZero() {
		n.foreignProbes = 0
		return
	}
	if slices.Contains(ch.o.Endpoints, p.Address) {
		ch.adopt(id, keepKnown)
	}
	if own := ch.cluster.Load(); own == nil || own.ID != id {
		n.noteForeignCluster(id)
		return
	}
	for _, other := range ch.nodes {
		other.foreignProbes = 0
	}
	ch.refusedSuccessor = nil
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

// AwaitOthers waits briefly for running probes, which may find a further member to try. A call uses
// it after it has failed at every address.
func (t *Turn) AwaitOthers(ctx context.Context) {
	for end := time.Now().Add(probeOverdue); len(t.Untried()) == 0 && t.ch.isSearching() && time.Now().Before(end); {
		if !sleep.For(ctx, probePoll) {
			return
		}
	}
}

// isSearching reports whether a probe is under way for an address that is not in ch.order yet.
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

// Evidence holds the results of probes, from which a waiting request decides whether to leave its
// node.
type Evidence struct {
	Failed bool // the address has left a probe unanswered, or its node is cut off
	// Alternative means that a probe has just found a node that can serve. That may be at the same
	// address, as with a load balancer.
	Alternative bool
	// Slack is the extra time to allow for a slow network or a busy node: twice the round trip of a
	// recent probe.
	Slack time.Duration
}

// Inquire starts probes on behalf of a request whose node has been silent since the given time. It
// does not wait for them, but returns what is known so far. At first it probes only the request's
// address. It probes all addresses if that probe is slow or fails, or if the caller sets urgent
// because it already suspects the node.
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

// probeSilentLocked probes an address at which a request gets no answer. If the address does not
// belong to a member, it may be a reverse proxy, which passes requests to the nodes in turn. During
// the first seconds of the silence, such an address gets as many probes as there are members, so
// that the probes reach every node.
func (ch *Chooser) probeSilentLocked(address string, silence time.Duration) {
	isMember := slices.Contains(ch.members, address)
	started := ch.probeLocked(address, isMember)
	if !started || isMember || silence > 2*probeOverdue {
		return
	}
	for range len(ch.members) - 1 {
		ch.startProbeLocked(address, false)
	}
}

// These ranks order addresses by their answers to a probe, from the worst to the best.
const (
	rankSilent  = iota // no answer yet
	rankFailed         // no connection
	rankRefused        // an error of the API
	rankCutOff         // the node is not ready, and cannot forward requests either
	rankUnready
	rankReady
)

// Probe is the answer of one address to a request for its node's state.
type Probe struct {
	Address string
	Began   time.Time
	Took    time.Duration
	Status  api.LocalStatus
	Err     error
}

func (p *Probe) rank() int {
	_, refused := errors.AsType[*api.Error](p.Err)
	switch {
	case refused:
		return rankRefused
	case p.Err != nil:
		return rankFailed
	case p.Status.Ready:
		return rankReady
	case p.Status.Apart() || p.Status.ClusterID.IsZero():
		return rankCutOff
	}
	return rankUnready
}

// IsReady reports whether a probe has found a ready node of the client's cluster.
func (ch *Chooser) IsReady(p *Probe) bool { return ch.rankInCluster(p) == rankReady }

// IsBetter reports whether the first probe has found a better node for the client than the second.
func (ch *Chooser) IsBetter(p, than *Probe) bool { return ch.rankInCluster(p) > ch.rankInCluster(than) }

// rankInCluster returns the rank of p, except that a node of another cluster ranks below every node
// that answers for the client's cluster.
func (ch *Chooser) rankInCluster(p *Probe) int {
	if own := ch.Cluster(); own != nil && p.Err == nil && p.Status.ClusterID != own.ID {
		return rankRefused
	}
	return p.rank()
}
