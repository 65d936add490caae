package roll

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	"tidal/node/api"
	"tidal/node/kit/sleep"
	"tidal/roll/clusterview"
	"tidal/roll/plans"
)

// drain claims a node's drain, and waits until the node owns nothing and no peer routes to it.
func (r *Runner) drain(ctx context.Context, id string, d nodeData) error {
	// The claim is recorded before it is made, so that a later run knows that the node may be drained.
	if err := r.record(ctx, id, StateClaim, d, ""); err != nil {
		return err
	}

	owned, err := r.System.Drain(ctx, id, r.Hold())
	switch code := api.CodeOf(err); {
	case code == api.CodeStaleEpoch:
		return ErrTaken
	case isTrouble(err):
		return err
	case err != nil && !isNotYet(err):
		return &TroubleError{
			Node:    id,
			Why:     fmt.Sprintf("the drain of node %s cannot be claimed: %v", id, err),
			byCrash: true,
		}
	}

	// The claim counts as held even if the drain is unfinished, so that a pause undrains the node.
	r.claims.setHeld(id, true)

	if err = r.record(ctx, id, StateDrain, d, traitsOf(r.Plan).drainNote(owned)); err != nil {
		return err
	}
	err = r.await(ctx, waitOptions{
		what:          fmt.Sprintf("node %s to hand over its work", id),
		node:          id,
		interruptible: true,
	}, func(v *clusterview.View) (bool, string, error) {
		return r.drainProgress(ctx, id, v)
	})
	if err != nil {
		return err
	}

	// A peer that has not heard of the new owners still forwards requests to the node, so the stop waits for all peers.
	if err = r.record(ctx, id, StateHandedOver, d, ""); err != nil {
		return err
	}
	err = r.await(ctx, waitOptions{
		what:          fmt.Sprintf("all nodes to know that node %s owns nothing", id),
		node:          id,
		interruptible: true,
	}, func(*clusterview.View) (bool, string, error) {
		routes, routesErr := r.System.Routes(ctx, id)
		if routesErr != nil {
			return false, "", &unobservedError{routesErr.Error()}
		}
		return len(routes) == 0, "requests are still routed there by " + strings.Join(routes, ", "), nil
	})
	if err != nil {
		return err
	}

	return r.record(ctx, id, StatePeersAcked, d, traitsOf(r.Plan).peersAckedNote)
}

// isTrouble reports whether a cluster has given up a drain, so that the roll must not ask for it again.
func isTrouble(err error) bool {
	_, isIt := errors.AsType[*TroubleError](err)
	return isIt
}

// drainProgress renews the claim on the drain of the given node. It reports whether the node has
// handed over its tables and its leadership, and returns a status text.
func (r *Runner) drainProgress(ctx context.Context, id string, v *clusterview.View) (done bool, how string, _ error) {
	owned, err := r.System.Drain(ctx, id, r.Hold())
	n, known := v.Node(id)
	switch {
	case api.CodeOf(err) == api.CodeStaleEpoch:
		return false, "", ErrTaken
	case isTrouble(err):
		return false, "", err
	case known && n.Silent != "": // Without an answer, it is also unknown whether the node still leads.
		return false, "", &unobservedError{n.Silent}
	case isNotYet(err):
		return false, err.Error(), nil
	case err != nil:
		return false, "", &unobservedError{"it does not answer: " + err.Error()}
	}

	// The drain cannot move a table with a single replica, nor the leadership of the only voter, so it waits for
	// neither.
	alone := 0
	for i := range v.Tables {
		if t := &v.Tables[i]; len(t.Replicas) == 1 && t.HasReplicaOn([]string{id}) {
			alone++
		}
	}
	leads := known && n.MetaVoter && v.Leads(id) && metaVoters(v) > 1
	return owned <= alone && !leads, traitsOf(r.Plan).handOverStatus(owned, leads), nil
}

func metaVoters(v *clusterview.View) int {
	n := 0
	for i := range v.Nodes {
		if v.Nodes[i].MetaVoter {
			n++
		}
	}
	return n
}

// mustAnswer reports whether the given node has to answer before it may be restarted. It has to if
// it answered when the plan was made, because a node that has gone silent since then may still be
// serving clients. The exception is a node that an earlier run has drained with a command that ends
// its process.
func (r *Runner) mustAnswer(id string) bool {
	stoppedByDrain := r.capabilities.DrainStops && r.records.drainedEarlier(id)
	return r.Plan.Answered(id) && !stoppedByDrain
}

// blameDrain returns err. If err pauses the roll, and the given node no longer answers after its
// drain command, blameDrain first adds to err that this command may have stopped the node.
func (r *Runner) blameDrain(ctx context.Context, id string, err error) error {
	t, paused := errors.AsType[*TroubleError](err)
	drains := slices.ContainsFunc(r.Plan.Commands, func(c plans.PlannedCommand) bool { return c.Node == id && c.What == "drain" })
	if !paused || !drains || r.capabilities.DrainStops {
		return err
	}
	if v, viewErr := r.System.View(ctx); viewErr == nil {
		if n, ok := v.Node(id); ok && n.Silent != "" {
			t.Why = fmt.Sprintf("node %s does not answer since its drain, which may have stopped it: %s", id, t.Why)
			t.Hint = "if the drain command ends the process, set drain_stops = true, and `tidal roll resume` starts the node; " +
				"otherwise check that it runs and is reachable from here"
		}
	}
	return err
}

// These are the timeout and the retry interval for undraining nodes when a roll pauses or is aborted.
const (
	undrainTimeout = 10 * time.Second
	undrainRetry   = 500 * time.Millisecond
)

// NotYetError is returned by a Drain or Undrain that is unfinished and should be called again.
type NotYetError struct{ How string }

// Error describes how far the drain or undrain has got.
func (e *NotYetError) Error() string { return e.How }

// isNotYet reports whether err is a *NotYetError.
func isNotYet(err error) bool {
	_, ok := errors.AsType[*NotYetError](err)
	return ok
}

// drainClaims keeps the claims on the drains of nodes alive, and gives them back. It is safe for concurrent use.
type drainClaims struct {
	cluster System
	plan    *plans.Plan
	hold    Hold
	records *nodeRecords
	emit    func(Event)
	await   awaitFunc

	// renewing is held while claims are renewed, so that stopRenewing can wait for a renewal in
	// flight. A late renewal would drain a node again after it was undrained.
	// It is a channel because the virtual time of a test stands still during a wait for a mutex.
	renewing chan struct{}
	mu       struct {
		sync.Mutex
		held map[string]bool // nodes whose claims are to be renewed
	}
}

// adoptEarlierClaims takes over the claims that a killed run may have left, so that a pause or an
// abort undrains those nodes. It must be called before any other method.
func (c *drainClaims) adoptEarlierClaims() {
	c.renewing = make(chan struct{}, 1)
	c.mu.held = map[string]bool{}
	if traitsOf(c.plan).claimsExpire {
		return
	}

	for _, node := range c.records.ofEarlierRuns {
		isStopped := c.records.entryOf(node.Node).state.stopped()
		if !isStopped && c.records.drainedEarlier(node.Node) {
			c.setHeld(node.Node, true)
		}
	}
}

// setHeld records whether the roll holds the claim on a node's drain. The claims that it
// holds are renewed, and are released when the roll pauses or is aborted.
func (c *drainClaims) setHeld(node string, on bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if on {
		c.mu.held[node] = true
	} else {
		delete(c.mu.held, node)
	}
}

func (c *drainClaims) claimedNodes() []string {
	c.mu.Lock()
	defer c.mu.Unlock()
	return slices.Sorted(maps.Keys(c.mu.held))
}

func (c *drainClaims) renew(ctx context.Context) {
	if !traitsOf(c.plan).claimsExpire {
		return
	}
	c.renewing <- struct{}{}
	defer func() { <-c.renewing }()
	for _, id := range c.claimedNodes() {
		e := c.records.entryOf(id)
		if e.state.stopped() && !c.answersAs(ctx, id, e.data.Before) {
			// The node may have restarted already, and a renewal would drain its new incarnation.
			continue
		}
		call, cancel := context.WithTimeout(ctx, 2*renewInterval)
		_, err := c.cluster.Drain(call, id, c.hold)
		cancel()
		if err != nil && ctx.Err() == nil && !e.state.stopped() {
			c.emit(Event{Event: "note", Node: id, Note: "its claim could not be renewed: " + err.Error()})
		}
	}
}

// answersAs reports whether the given node still answers with the given incarnation. Its timeout is
// short because it also runs in the loop that renews the roll's lock, and delays the next renewal.
func (c *drainClaims) answersAs(ctx context.Context, id, incarnation string) bool {
	ctx, cancel := context.WithTimeout(ctx, renewInterval/2)
	defer cancel()
	report, err := c.cluster.Requests(ctx, id)
	return err == nil && report.Incarnation.String() == incarnation
}

// stopRenewing ends the renewal of a node's claim, and waits for a renewal in flight, which could
// otherwise drain the next incarnation.
func (c *drainClaims) stopRenewing(id string) {
	c.renewing <- struct{}{}
	defer func() { <-c.renewing }()
	c.setHeld(id, false)
}

// undrainRestarted undrains a restarted node, and retries if a generic cluster's undrain command
// fails. A tidal node usually needs no undrain, because the claim on its drain ends with the old
// incarnation. It gets one anyway, in case a late renewal has reached the new incarnation.
func (c *drainClaims) undrainRestarted(ctx context.Context, id string) error {
	err := c.cluster.Undrain(ctx, id, c.hold)
	if isNotYet(err) {
		err = c.await(ctx, waitOptions{what: fmt.Sprintf("node %s to be undrained", id), node: id}, func(v *clusterview.View) (bool, string, error) {
			again := c.cluster.Undrain(ctx, id, c.hold)
			if n, ok := v.Node(id); ok && isNotYet(again) {
				return false, again.Error() + "; " + n.Why(), nil
			}
			return true, "", again
		})
	}
	if _, paused := errors.AsType[*TroubleError](err); paused || ctx.Err() != nil {
		return err
	}
	if api.CodeOf(err) == api.CodeStaleEpoch {
		return ErrTaken
	}
	return nil
}

// undrainUnstopped undrains a node that was not stopped. If the claim would expire by itself, it
// tries only briefly. Otherwise it retries a failed undrain command for the plan's stall time.
func (c *drainClaims) undrainUnstopped(ctx context.Context, id string) error {
	if traitsOf(c.plan).claimsExpire {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, undrainTimeout)
		defer cancel()
	}
	for began := time.Now(); ; {
		err := c.cluster.Undrain(ctx, id, c.hold)
		if !isNotYet(err) || time.Since(began) > c.plan.Options.Stall {
			return err
		}
		if !sleep.For(ctx, undrainRetry) {
			return err
		}
	}
}
