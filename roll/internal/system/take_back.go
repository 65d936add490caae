package system

import (
	"cmp"
	"context"
	"fmt"
	"strings"
	"time"

	"tidal/node/kit/duration"
	"tidal/node/kit/sleep"
)

// This file returns the leadership to the former leader if its successor does not serve.

// ValueHandoverLimit is the value of a recipe that replaces Handover.Limit.
const ValueHandoverLimit = "handover_limit"

// UsualHandoverLimit suits a handover after which the clients find the new leader at once.
const UsualHandoverLimit = 10 * time.Second

const (
	// returnPatience is the time that the former leader gets to follow its successor, and so to become fit for a return.
	returnPatience = 20 * time.Second
	returnInterval = 500 * time.Millisecond
	// electedFormerPatience lets the canary make another attempt.
	electedFormerPatience = 3 * time.Second
	// returnTimeout limits the return itself, with the hook before it.
	returnTimeout = 5 * time.Minute
)

// CheckHandoverLimit refuses the values of a node if ValueHandoverLimit is set and invalid.
func CheckHandoverLimit(values map[string]string) error {
	text := values[ValueHandoverLimit]
	if limit, err := duration.Parse(text); text != "" && (err != nil || limit < time.Second) {
		return fmt.Errorf("%s is %q: want a duration of at least 1s, such as 30s", ValueHandoverLimit, text)
	}
	return nil
}

func (r *Recipe) limitOf(handover Handover) time.Duration {
	limit, _ := duration.Parse(r.Node(handover.Former).Values[ValueHandoverLimit]) // It is valid, or not set.
	return cmp.Or(limit, handover.Limit)
}

// takeBackUnlessServed returns nil if the successor serves. Otherwise its *GivenUpError says why not, and who leads now.
func (r *Recipe) takeBackUnlessServed(ctx context.Context, handover Handover) error {
	watcher := r.Watcher()
	limit := r.limitOf(handover)
	moved := time.Now()

	failure := watcher.AwaitService(ctx, handover.Successor, moved, limit)
	if failure == nil {
		return nil
	}

	subject := "node " + handover.Successor
	if handover.Successor == "" {
		subject = "the successors of " + handover.Former
	}
	reason := fmt.Sprintf("%s did not serve within %s of the handover: %v", subject, limit, failure)
	if handover.Diagnose != nil {
		if cause := handover.Diagnose(ctx); cause != "" {
			reason += "; " + cause
		}
	}
	watcher.Say(handover.Former, reason)

	obstacle := awaitSafeReturn(ctx, handover)

	// A second change of the leader would only prolong an outage that has just ended.
	if watcher.AwaitService(ctx, handover.Successor, moved, 0) == nil {
		watcher.Say(handover.Former, "the handover stands, because the clients are served now")
		return nil
	}

	outcome, hint := r.returnOrExplain(ctx, handover, obstacle)
	return &GivenUpError{Reason: strings.TrimSuffix(reason, ".") + ". " + outcome, Hint: hint, FailedSuccessor: handover.Successor}
}

// awaitSafeReturn returns the last reason against a return, or nil once there is none.
func awaitSafeReturn(ctx context.Context, handover Handover) error {
	for began := time.Now(); ; {
		obstacle := handover.CheckReturn(ctx)
		if obstacle == nil || time.Since(began) > returnPatience || !sleep.For(ctx, returnInterval) {
			return obstacle
		}
	}
}

// returnOrExplain moves the leadership back unless there is an obstacle. It returns a sentence about the result, and the way on.
func (r *Recipe) returnOrExplain(ctx context.Context, handover Handover, obstacle error) (outcome, hint string) {
	const wayOn = "; then `tidal roll resume` goes on, or `tidal roll abort` ends the roll"
	const outageHint = "clients may fail now, and `tidal status` shows who leads. Mend that node, or choose a leader with the system's own tools" + wayOn
	const mendHint = "mend the cause, or raise the value " + ValueHandoverLimit + " if the handover is only slow" + wayOn

	// The system may have elected the former leader by itself, for example after a script of the successor has failed.
	if obstacle != nil && r.Watcher().AwaitService(ctx, handover.Former, time.Now(), electedFormerPatience) == nil {
		return "Node " + handover.Former + " leads again, and serves", mendHint
	}
	if obstacle != nil {
		return fmt.Sprintf("tidal has not returned the leadership to %s, because %v", handover.Former, obstacle), outageHint
	}

	limited, cancel := context.WithTimeout(ctx, returnTimeout)
	defer cancel()

	// The hooks get the nodes in their present roles, so that they can lead the clients back.
	hasMoved, err := r.moveBetweenHooks(limited, cmp.Or(handover.Successor, handover.Former), handover.returnsTo(), handover.MoveBack)
	if !hasMoved {
		return fmt.Sprintf("The return to %s has failed: %v", handover.Former, err), outageHint
	}

	outcome = "tidal has returned the leadership to " + handover.Former
	if err != nil {
		outcome += ", after which " + err.Error()
	}

	// No further step depends on this wait, so it allows for a route that is only slow.
	limit := r.limitOf(handover) + returnPatience
	if failure := r.Watcher().AwaitService(ctx, handover.Former, time.Now(), limit); failure != nil {
		return fmt.Sprintf("%s, which does not serve either: %v", outcome, failure), outageHint
	}
	return outcome + ", which serves again", mendHint
}

// returnsTo is the successor that the hooks get for the return. Hooks that got none for the way there get none for the way back.
func (h *Handover) returnsTo() string {
	if h.Successor == "" {
		return ""
	}
	return h.Former
}
