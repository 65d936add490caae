package client

import (
	"cmp"
	"context"
	"errors"
	"net/http"
	"slices"
	"time"
	"weak"

	"tidal/node/api"
	"tidal/node/internal/format/wire"
	"tidal/node/unstable/sleep"
)

const (
	followEvery  = time.Second      // between two routine probes, with Options.Follow
	routineEvery = 5 * time.Second  // without it
	searchEvery  = 5 * time.Second  // between two probes of an address, in the search for an owner
	longestPause = 10 * time.Minute // between two routine probes of a cluster that does not answer

	probeGap     = 500 * time.Millisecond // the least time between two probes of an address
	probeOverdue = time.Second            // after which a probe counts as unanswered
	probeLimit   = 3 * time.Second
	probePoll    = 20 * time.Millisecond
)

// briefPath is the status of a node without its tables.
const briefPath = "/cluster/status/local?tables=false"

func probeCall() call {
	return call{method: http.MethodGet, path: briefPath, header: http.Header{"Prefer": {wire.PreferMinimal}}, anyCluster: true}
}

// probe asks an address for its node's state.
func (c *Client) probe(ctx context.Context, address string, q call) *probe {
	p := &probe{address: address, began: time.Now()}
	a, err := c.send(ctx, address, q)
	if err == nil {
		err = decode(a.body, &p.status)
	}
	p.err = err
	p.took = time.Since(p.began)
	return p
}

// scheduleLocked sets the time of the next routine probe. The timer does not keep a client alive that nobody has closed.
func (ch *chooser) scheduleLocked(after time.Duration) {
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

func (ch *chooser) probeInUse() {
	ch.mu.Lock()
	defer ch.mu.Unlock()
	every := routineEvery
	if ch.c.o.Follow {
		every = followEvery
	}
	ch.scheduleLocked(min(max(every, time.Since(ch.heardAt)/10), longestPause))
	if ch.stateLocked(ch.order[0]).former {
		ch.probeAllLocked()
	} else {
		ch.probeLocked(ch.order[0], true)
	}
}

func (ch *chooser) probeAllLocked() {
	if ch.timer == nil { // no node has answered yet
		return
	}
	for _, address := range ch.candidatesLocked() {
		ch.probeLocked(address, false)
	}
}

// probeLocked starts a probe, unless the last one is recent, and reports whether it did.
func (ch *chooser) probeLocked(address string, routine bool) bool {
	if ch.probing.Err() != nil || time.Since(ch.stateLocked(address).probedAt) < probeGap {
		return false
	}
	ch.startProbeLocked(address, routine)
	return true
}

// startProbeLocked starts a probe. After a routine probe that finds no ready node, all addresses are probed.
//
//nolint:contextcheck,nolintlint // a probe serves all calls, and outlives the one that starts it
func (ch *chooser) startProbeLocked(address string, routine bool) {
	n, began := ch.stateLocked(address), time.Now()
	n.probedAt = began
	n.probes = append(n.probes, began)
	q := probeCall()
	q.newConnection = !routine // a load balancer then picks another node
	ch.probes.Go(func() {
		ctx, cancel := context.WithTimeout(ch.probing, probeLimit)
		defer cancel()
		ch.record(ch.c.probe(ctx, address, q))
		ch.mu.Lock()
		defer ch.mu.Unlock()
		i := slices.IndexFunc(n.probes, began.Equal) // other probes may have begun at the same time
		n.probes = slices.Delete(n.probes, i, i+1)
		if routine && n.rank != rankReady {
			ch.probeAllLocked()
		}
	})
}

// record takes the answer to a probe, and follows a cluster that has taken the place of the client's.
func (ch *chooser) record(p *probe) {
	ch.mu.Lock()
	ch.recordLocked(p)
	follows := ch.mayFollowLocked(p)
	ch.mu.Unlock()
	if follows {
		ch.follow(p)
	}
}

func (ch *chooser) recordLocked(p *probe) {
	n, id := ch.stateLocked(p.address), p.status.ClusterID
	n.rank = p.rank()
	if n.rank == rankApart || errors.Is(p.err, context.DeadlineExceeded) {
		n.failedAt = p.began
	}
	if p.err != nil || id.IsZero() {
		n.strange = 0
		return
	}
	if ch.cluster.Load() == nil && slices.Contains(ch.c.endpoints, p.address) {
		ch.cluster.Store(newIdentity(id))
	}
	if own := ch.cluster.Load(); own == nil || own.id != id {
		n.noteStranger(id)
		return
	}
	for _, other := range ch.nodes {
		other.strange = 0
	}
	ch.successor = nil
	ch.heardAt = time.Now()
	ch.name = cmp.Or(p.status.Cluster, ch.name)
	n.node = p.status.Node
	n.verified = true
	ch.learnMembersLocked(&p.status)
	ch.reorderLocked(p.address)
	if n.rank >= rankUnready && slices.Contains(ch.order, p.address) {
		ch.readyAt = p.began
		ch.roundTrip = min(p.took, probeLimit)
	}
}

// awaitOthers is for a call that has tried every address in vain. It waits a moment for the probes, which may find a member.
func (t *turn) awaitOthers(ctx context.Context) {
	for end := time.Now().Add(probeOverdue); len(t.untried()) == 0 && t.ch.isSearching() && time.Now().Before(end); {
		if !sleep.For(ctx, probePoll) {
			return
		}
	}
}

// isSearching reports whether a probe of an address that calls do not use yet is under way.
func (ch *chooser) isSearching() bool {
	ch.mu.Lock()
	defer ch.mu.Unlock()
	for address, n := range ch.nodes {
		if len(n.probes) > 0 && !slices.Contains(ch.order, address) {
			return true
		}
	}
	return false
}

// evidence sums up the probes of an address at which a request waits.
type evidence struct {
	failed      bool          // it has left a probe unanswered, or is cut off
	alternative bool          // some address, perhaps that one, has just answered for a node that can serve
	slack       time.Duration // the delay that the network and the load explain
}

// inquire probes for a request that has had no sign of life since a time, and returns what is known so far. urgent means that
// the request has its own reason to leave.
func (ch *chooser) inquire(address string, since time.Time, urgent bool) evidence {
	ch.mu.Lock()
	defer ch.mu.Unlock()
	n := ch.stateLocked(address)
	e := evidence{slack: 2 * ch.roundTrip}
	e.alternative = ch.readyAt.After(since) && time.Since(ch.readyAt) < probeOverdue+e.slack
	var waited time.Duration
	if i := slices.IndexFunc(n.probes, since.Before); i >= 0 {
		waited = time.Since(n.probes[i])
	}
	e.failed = n.failedAt.After(since) || waited >= probeOverdue+e.slack
	if !urgent && !e.failed && waited < probeGap {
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
func (ch *chooser) probeSilentLocked(address string, silence time.Duration) {
	isMember := slices.Contains(ch.members, address)
	if !ch.probeLocked(address, isMember) || isMember || silence > 2*probeOverdue {
		return
	}
	for range len(ch.members) - 1 {
		ch.startProbeLocked(address, false)
	}
}

// verify probes an address before a request, unless it is known to answer for the cluster. Nodes up to release 0.4.0 do
// not check the cluster that a request names.
func (c *Client) verify(ctx context.Context, address string, q *call) error {
	if q.cluster == nil || c.nodes.state(address).verified {
		return nil
	}
	check := probeCall()
	check.idempotent = true
	check.headerTimeout = q.headerTimeout
	p := c.probe(ctx, address, check)
	if silent, ok := errors.AsType[*transportError](p.err); ok {
		silent.sent = false // the request itself was not
		return silent
	}
	c.nodes.record(p)
	if id := p.status.ClusterID; !id.IsZero() && id != q.cluster.id {
		c.currentPool().http.CloseIdleConnections() // a load balancer may have other nodes
		return &ChangedClusterError{Endpoint: address, Got: id, Want: q.cluster.id}
	}
	return nil // if the node names no cluster, its answer to the request says why
}

// strangerError returns the error for a response with api.CodeOtherCluster.
func strangerError(address string, want *identity, h http.Header) error {
	e := &ChangedClusterError{Endpoint: address, Want: want.id}
	_ = e.Got.UnmarshalText([]byte(h.Get(api.HeaderCluster))) // it stays zero without the header
	return e
}
