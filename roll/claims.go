package roll

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"tidal/node/api"
	"tidal/node/unstable/sleep"
)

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

// setClaimHeld records whether the roll holds the claim on a node's drain. The runner renews the
// claims that it holds, and releases them when the roll pauses or is aborted.
func (r *Runner) setClaimHeld(node string, on bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if on {
		r.mu.heldClaims[node] = true
	} else {
		delete(r.mu.heldClaims, node)
	}
}

func (r *Runner) claimedNodes() []string {
	r.mu.Lock()
	defer r.mu.Unlock()
	var out []string
	for id := range r.mu.heldClaims {
		out = append(out, id)
	}
	slices.Sort(out)
	return out
}

func (r *Runner) renewClaims(ctx context.Context) {
	if !r.Plan.traits().claimsExpire {
		return
	}
	r.renewing <- struct{}{}
	defer func() { <-r.renewing }()
	for _, id := range r.claimedNodes() {
		r.mu.Lock()
		e := r.mu.entries[id]
		r.mu.Unlock()
		if e.state.stopped() && !r.answersAs(ctx, id, e.data.Before) {
			// The node may have restarted already, and a renewal would drain its new incarnation.
			continue
		}
		call, cancel := context.WithTimeout(ctx, 2*renewInterval)
		_, err := r.Cluster.Drain(call, id, r.identity())
		cancel()
		if err != nil && ctx.Err() == nil && !e.state.stopped() {
			r.emit(Event{Event: "note", Node: id, Note: "its claim could not be renewed: " + err.Error()})
		}
	}
}

// answersAs reports whether the given node still answers with the given incarnation. Its timeout is
// short because it also runs in the loop that renews the roll's lock, and delays the next renewal.
func (r *Runner) answersAs(ctx context.Context, id, incarnation string) bool {
	ctx, cancel := context.WithTimeout(ctx, renewInterval/2)
	defer cancel()
	report, err := r.Cluster.Requests(ctx, id)
	return err == nil && report.Incarnation.String() == incarnation
}

// stopRenewing ends the renewal of a node's claim, and waits for a renewal in flight, which could
// otherwise drain the next incarnation.
func (r *Runner) stopRenewing(id string) {
	r.renewing <- struct{}{}
	defer func() { <-r.renewing }()
	r.setClaimHeld(id, false)
}

// undrainRestarted undrains a restarted node, and retries if a generic cluster's undrain command
// fails. A tidal node usually needs no undrain, because the claim on its drain ends with the old
// incarnation. It gets one anyway, in case a late renewal has reached the new incarnation.
func (r *Runner) undrainRestarted(ctx context.Context, id string) error {
	err := r.Cluster.Undrain(ctx, id, r.identity())
	if isNotYet(err) {
		err = r.await(ctx, waitOptions{what: fmt.Sprintf("node %s to be undrained", id), node: id}, func(v *View) (bool, string, error) {
			again := r.Cluster.Undrain(ctx, id, r.identity())
			if n, ok := v.Node(id); ok && isNotYet(again) {
				return false, again.Error() + "; " + n.why(), nil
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
func (r *Runner) undrainUnstopped(ctx context.Context, id string) error {
	if r.Plan.traits().claimsExpire {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, undrainTimeout)
		defer cancel()
	}
	for began := time.Now(); ; {
		err := r.Cluster.Undrain(ctx, id, r.identity())
		if !isNotYet(err) || time.Since(began) > r.Plan.Options.Stall {
			return err
		}
		if !sleep.For(ctx, undrainRetry) {
			return err
		}
	}
}
