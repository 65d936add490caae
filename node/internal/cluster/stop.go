package cluster

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"

	"tidal/node/api"
	"tidal/node/internal/format/apierr"
	"tidal/node/internal/format/wire"
	"tidal/node/internal/state/meta"
	"tidal/node/kit/sleep"
	"tidal/node/rules/quorum"
)

const (
	stopRetry              = 200 * time.Millisecond // between stop requests
	stopRequestTTL         = 2 * time.Second        // time after its last request for which a node counts as stopping
	uncertainTTL           = 5 * time.Second        // time for which a withdrawal with an unknown outcome counts as done
	isolationDelay         = time.Second            // time in isolation before a node stops without approval
	withdrawalCheckTimeout = 3 * time.Second        // for ConfirmWithdrawn
)

// stopRequests tracks the nodes that want to stop, and those whose approval has an unknown outcome. It
// exists only in the metadata leader's memory.
type stopRequests struct {
	mu        sync.Mutex
	at        map[string]time.Time // by node: time of its last request
	uncertain map[string]time.Time // by node: time of a withdrawal with an unknown outcome
}

func (a *stopRequests) note(node string, now time.Time) {
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.at == nil {
		a.at = map[string]time.Time{}
		a.uncertain = map[string]time.Time{}
	}
	a.at[node] = now
}

func (a *stopRequests) noteUncertain(node string, now time.Time) {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.uncertain[node] = now
}

// status reports whether a node wants to stop, and whether it may have stopped already.
func (a *stopRequests) status(node string, now time.Time) (asking, gone bool) {
	a.mu.Lock()
	defer a.mu.Unlock()
	at, ok := a.at[node]
	doubt, doubted := a.uncertain[node]
	return ok && now.Sub(at) < stopRequestTTL, doubted && now.Sub(doubt) < uncertainTTL
}

// AwaitReleased waits until every live peer confirms that it has stopped routing handed-over tables to this
// node. It returns the peers that had not confirmed when ctx ended.
func (dr *Drain) AwaitReleased(ctx context.Context) []string {
	var mu sync.Mutex
	var missing []string
	var g errgroup.Group
	for _, m := range dr.View().Members {
		if m.Node == dr.o.Node {
			continue
		}
		g.Go(func() error {
			if !dr.releasedBy(ctx, m.Node) {
				mu.Lock()
				defer mu.Unlock()
				missing = append(missing, m.Node)
			}
			return nil
		})
	}
	_ = g.Wait() // the functions return no errors
	slices.Sort(missing)
	return missing
}

// releasedBy polls one peer until it confirms or loses its lease. It returns false if ctx ends first.
func (dr *Drain) releasedBy(ctx context.Context, node string) bool {
	for {
		if _, live := dr.View().Lease(node); !live {
			return true // a peer without a lease refreshes its routes before it serves
		}
		if dr.metadata.leader() == "" && !dr.peers.inContact(node) {
			return true // the peer is silent, and leases do not expire without a leader
		}
		kept := dr.directory.Owned() // read each time: another draining node may have given tables to this one
		payload := wire.AppendUvarint(nil, uint64(len(kept)))
		for _, id := range kept {
			payload = wire.AppendUvarint(payload, uint64(id))
		}
		call, cancel := context.WithTimeout(ctx, time.Second)
		_, err := dr.peers.Ask(call, node, wire.MethodReleased, payload)
		cancel()
		if err == nil {
			return true
		}
		if !sleep.For(ctx, 50*time.Millisecond) {
			return false
		}
	}
}

// answerReleased waits until this node routes no table to a peer, except those listed in the payload.
func (dr *Drain) answerReleased(ctx context.Context, node string, payload []byte) error {
	r := wire.NewReader(payload)
	kept := map[api.TableID]bool{}
	for range r.Count("tables kept", 1) {
		kept[api.TableID(r.Uvarint("table kept"))] = true
	}
	if err := r.Done(); err != nil {
		return err
	}
	for {
		change := dr.changed.Wait()
		name := dr.routedTo(node, kept)
		if name == "" {
			return nil
		}
		if !sleep.OrWake(ctx, 100*time.Millisecond, change) {
			return apierr.NotReady("node %s still routes table %s to node %s", dr.o.Node, name, node)
		}
	}
}

// routedTo returns the name of a table that is routed to a peer, or "".
func (dr *Drain) routedTo(node string, except map[api.TableID]bool) string {
	for _, t := range dr.View().Tables {
		if r, ok := dr.peers.Find(t.Name); ok && r.Owner == node && !except[t.ID] {
			return t.Name
		}
	}
	return ""
}

// AwaitStopApproval withdraws this node's lease once no group would lose its quorum. The metadata
// leader approves one node at a time, so simultaneous stops happen in sequence. An isolated node
// stops without approval.
//
// If ctx ends, it returns the last attempt's error. The lease may be withdrawn nevertheless: see
// Lease.ConfirmWithdrawn.
func (dr *Drain) AwaitStopApproval(ctx context.Context) error {
	var last error
	var alone time.Time // start of the isolation, or zero
	for dr.Formed() && !dr.lease.Withdrawn() {
		change := dr.changed.Wait()
		switch {
		case !dr.isolated():
			alone = time.Time{}
		case alone.IsZero():
			alone = time.Now()
		case time.Since(alone) >= isolationDelay:
			dr.o.Log.InfoContext(ctx, "stopping without approval: no quorum depends on this node")
			dr.lease.markWithdrawn()
			return nil
		}
		err := dr.requestStop(ctx)
		if err == nil {
			dr.lease.markWithdrawn()
			return nil
		}
		if ctx.Err() == nil || last == nil {
			if last == nil || apierr.Message(last) != apierr.Message(err) {
				dr.o.Log.InfoContext(ctx, "waiting for approval to stop", "reason", apierr.Message(err))
			}
			last = err
		}
		if !sleep.OrWake(ctx, stopRetry, change) && !dr.lease.Withdrawn() {
			return last
		}
	}
	return nil
}

// isolated reports whether the metadata has no leader, and none of this node's groups of three or more voters has a
// quorum among the reachable nodes. Stopping then changes nothing: the others have a quorum without
// this node, or there is none.
func (dr *Drain) isolated() bool {
	if dr.metadata.leader() != "" {
		return false
	}
	v := dr.View()
	heard := map[string]bool{}
	for _, m := range v.Members {
		heard[m.Node] = m.Node != dr.o.Node && dr.peers.inContact(m.Node)
	}
	return !inAnyReachableQuorum(v, dr.o.Node, heard)
}

// inAnyReachableQuorum reports whether a node is part of a reachable quorum of the metadata or of any table.
func inAnyReachableQuorum(v *meta.View, node string, heard map[string]bool) bool {
	return inReachableQuorum(v.MetaVoters(), node, heard) ||
		slices.ContainsFunc(v.Tables, func(t *wire.Table) bool { return inReachableQuorum(meta.Voters(t), node, heard) })
}

// inReachableQuorum reports whether a voter and the reachable nodes form a quorum. Groups of one or two
// voters are ignored, because waiting cannot make the stop safe for them.
func inReachableQuorum(voters []string, node string, heard map[string]bool) bool {
	majority := len(voters)/2 + 1
	live := 1
	for _, n := range voters {
		if heard[n] {
			live++
		}
	}
	return slices.Contains(voters, node) && len(voters)-1 >= majority && live >= majority
}

func (dr *Drain) requestStop(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, 2*time.Second)
	defer cancel()
	switch leader := dr.metadata.leader(); leader {
	case "":
		return apierr.NotReady("the meta group has no leader")
	case dr.o.Node:
		return dr.approveStop(ctx, dr.o.Identity.Incarnation)
	default:
		_, err := dr.peers.Ask(ctx, leader, wire.MethodWithdraw, nil)
		return err
	}
}

// approveStop withdraws a stopping node's lease, or returns an error naming the group that would lose its
// quorum. It runs on the metadata leader. The withdrawal is a log entry, so the next request sees
// it, even under a new leader.
func (dr *Drain) approveStop(ctx context.Context, inc api.Incarnation) error {
	if !dr.metadata.leads() {
		return dr.metadata.notMetaLeader()
	}
	// The survey can take a second, so it must not hold up the requests of other nodes.
	dr.stopRequests.note(inc.Node, time.Now())
	others, _ := dr.remainingNodes(dr.View(), inc.Node, time.Now())
	answering := dr.peers.surveyLinks(ctx, others)
	select {
	case dr.metadata.exitLock <- struct{}{}:
		defer func() { <-dr.metadata.exitLock }()
	case <-ctx.Done():
		return ctx.Err()
	}
	if !dr.metadata.leads() {
		return dr.metadata.notMetaLeader()
	}
	now := time.Now()
	dr.stopRequests.note(inc.Node, now)
	v := dr.View()
	stays, allStop := dr.remainingNodes(v, inc.Node, now)
	maps.DeleteFunc(answering, func(node string, _ []string) bool { return !slices.Contains(stays, node) })
	facts := stopFacts{node: inc.Node, running: stays, answering: answering}
	for _, m := range v.Members {
		if dr.peers.DiskFull(m.Node) {
			facts.fullDisks = append(facts.fullDisks, m.Node)
		}
	}

	linksAreOnProbation := dr.observeLinks(inc.Node, facts.dependsOnBrokenLink(v), now)
	if why := facts.quorumLoss(v); why != "" && !allStop {
		return &api.Error{Code: api.CodeNotReady, Message: "without node " + inc.Node + " " + why, RetryAfter: stopRetry}
	}
	if linksAreOnProbation && !allStop {
		return &api.Error{Code: api.CodeNotReady, Message: quorum.ProbationNote, RetryAfter: stopRetry}
	}

	a, err := dr.metadata.proposeAsLeader(ctx, &wire.MetaCommand{Kind: wire.MetaWithdrawLease, ID: newID(), Incarnation: inc})
	if err != nil {
		dr.stopRequests.noteUncertain(inc.Node, now)
		return err
	}
	return a.Err()
}

// remainingNodes returns the other nodes that count for quorums, and whether all of them want to stop. In
// that case the whole cluster is stopping, and waiting is pointless.
func (dr *Drain) remainingNodes(v *meta.View, except string, now time.Time) (stays []string, allStop bool) {
	allStop = true
	for _, l := range v.Leases {
		n := l.Incarnation.Node
		asking, gone := dr.stopRequests.status(n, now)
		alive := n == dr.o.Node || dr.peers.inContact(n) || dr.peers.running(n)
		if n == except || gone || !alive {
			continue
		}
		stays = append(stays, n)
		allStop = allStop && asking
	}
	return stays, allStop
}

// observeLinks takes the result of the probes for the stop of a node, and reports whether the links
// must still prove themselves. The caller holds the metadata's exitLock.
func (dr *Drain) observeLinks(stopping string, aLinkIsBroken bool, now time.Time) (isOnProbation bool) {
	if dr.probations == nil {
		dr.probations = map[string]quorum.Probation{}
	}
	probation := dr.probations[stopping]
	isOnProbation = probation.Observe(aLinkIsBroken, now)
	dr.probations[stopping] = probation
	return isOnProbation
}

// stopFacts holds the facts that the metadata leader knows when a node asks to stop.
type stopFacts struct {
	node      string       // the node that asks
	running   []string     // the other nodes that have a lease and show signs of life
	answering quorum.Nodes // those of them that have just answered, with their broken links
	fullDisks []string
}

// quorumLoss describes a group that the stop would cost its quorum, or returns "". A voter with a full
// disk cannot acknowledge a put, so each table also needs a majority without such voters.
func (f *stopFacts) quorumLoss(v *meta.View) string {
	if why := f.shortfall(quorum.Group{Voters: v.MetaVoters()}); why != "" {
		return "the metadata would have " + why
	}
	for _, t := range v.Tables {
		voters := meta.Voters(t)
		if why := f.shortfall(quorum.Group{Voters: voters}); why != "" {
			return "table " + t.Name + " would have " + why
		}
		if why := f.shortfall(quorum.Group{Voters: voters, Unusable: f.fullDisks}); why != "" {
			return "table " + t.Name + " would have, with space on the disk, " + why
		}
	}
	return ""
}

// dependsOnBrokenLink reports whether a group needs a broken link after the stop.
func (f *stopFacts) dependsOnBrokenLink(v *meta.View) bool {
	groups := []quorum.Group{{Voters: v.MetaVoters()}}
	for _, t := range v.Tables {
		groups = append(groups, quorum.Group{Voters: meta.Voters(t)})
	}
	return slices.ContainsFunc(groups, func(group quorum.Group) bool {
		return f.waitingHelps(group) && len(f.answering.AfterStop(group, f.node).Broken) > 0
	})
}

// shortfall describes what a group would lack after the stop, or returns "".
func (f *stopFacts) shortfall(group quorum.Group) string {
	if !f.waitingHelps(group) {
		return ""
	}
	verdict := f.answering.AfterStop(group, f.node)
	switch {
	case verdict.Safe():
		return ""
	case verdict.HasMajority():
		return "a broken link between its voters: " + verdict.Broken[0].String()
	}
	return fmt.Sprintf("%d of the %d voters that it needs, of %s", len(verdict.Remaining), verdict.Needed, strings.Join(group.Voters, ", "))
}

// waitingHelps reports whether a group gains anything if the stop is put off. It gains nothing if
// it is too small ever to do without the node, or if it has no quorum with the node either.
func (f *stopFacts) waitingHelps(group quorum.Group) bool {
	contributes := slices.Contains(group.Voters, f.node) && !slices.Contains(group.Unusable, f.node)
	if !contributes || len(group.Voters)-1 < group.Majority() {
		return false
	}
	present := quorum.Nodes{f.node: nil}
	for _, node := range f.running {
		present[node] = nil
	}
	return present.AfterStop(group).HasMajority()
}
