package client

import (
	"context"
	"errors"
	"fmt"
	"net"
	"slices"
	"time"

	"tidal/node/api"
	"tidal/node/client/internal/chooser"
)

// errClusterReplaced ends a write that carries a log position or may already have been applied, if
// the client switches to a recovered or restored cluster during the call. The new cluster knows
// neither the position nor the outcome.
var errClusterReplaced = errors.New("another cluster has taken the place of the client's cluster during the call, and nothing was done")

// errConnectionBroke stands for the error of a connection that net/http has replaced without
// reporting why.
var errConnectionBroke = errors.New("the connection broke before the answer")

// attempts records the failed attempts of a call.
type attempts struct {
	hasPosition      bool                 // the write carries a log position of its table
	cluster          *chooser.Identity    // the cluster to which a write is bound, or nil if there is none yet
	foreignCluster   *ChangedClusterError // the last answer of another cluster
	foreignAddresses []string             // the addresses at which another cluster has answered
	unknownOutcome   error                // the error of a write that may or may not have been applied
	refusal          error                // the last error response
	unanswered       []*EndpointError     // transport failures since the last response
}

// bind returns the cluster to which the next attempt goes. If the client's cluster has changed, it
// fails for a write that has a position or an unknown outcome: the new cluster knows neither that
// position nor whether the write was applied.
func (t *attempts) bind(current *chooser.Identity) (*chooser.Identity, error) {
	tiedToCluster := t.hasPosition || t.unknownOutcome != nil
	clusterChanged := t.cluster != nil && t.cluster != current
	if tiedToCluster && clusterChanged {
		return nil, errClusterReplaced
	}
	t.cluster = current
	return current, nil
}

// noteLostAnswer records that a copy of a write has got no answer, although its attempt goes on with
// a second copy. If that copy is refused, the first may still have been applied.
func (t *attempts) noteLostAnswer(endpoint string) {
	t.unknownOutcome = outcomeUnknown(&EndpointError{Endpoint: endpoint, Err: errConnectionBroke})
}

// failed records a failed attempt, and returns the retry delay and whether to retry.
func (t *attempts) failed(endpoint string, q call, err error) (time.Duration, bool) {
	if other, ok := errors.AsType[*ChangedClusterError](err); ok {
		t.foreignCluster = other
		t.foreignAddresses = append(t.foreignAddresses, endpoint)
		t.unanswered = append(t.unanswered, &EndpointError{Endpoint: endpoint, Err: errors.New("it belongs to another cluster, with id " + other.Got.String())})
		return 0, true
	}
	if silent, ok := errors.AsType[*transportError](err); ok {
		t.unanswered = append(t.unanswered, &EndpointError{Endpoint: endpoint, Err: silent.err})
		if silent.sent && q.writes {
			t.unknownOutcome = outcomeUnknown(t.unanswered[len(t.unanswered)-1])
		}
		return 0, !silent.sent || q.idempotent
	}
	t.unanswered = nil
	t.foreignAddresses = nil
	t.refusal = err
	var e *api.Error
	if !errors.As(err, &e) {
		return 0, false
	}
	wait := max(e.RetryAfter, retryPause)
	kind := api.KindOf(e.Code)
	if q.proxied {
		wait = retryPause
	}
	lacksCapacity := e.Code == api.CodeTooMany || e.Code == api.CodeDiskFull
	switch {
	case q.proxied && t.unknownOutcome == nil && lacksCapacity:
		return 0, false
	case e.Code == api.CodeTableFull && t.unknownOutcome == nil: // a retry is useless until somebody makes room
		return 0, false
	case kind.Outcome == api.OutcomeNone:
		return wait, true
	case kind.Route && kind.Outcome == api.OutcomeUnknown:
		if q.writes {
			t.unknownOutcome = err
		}
		return wait, q.idempotent
	}
	return 0, false
}

// mayReachAnotherNode reports whether to try the endpoints again after all of them have failed. If
// there are only a few, they may be load balancers, which can pick another node next time. That
// does not help with TLS errors or unknown host names.
func (t *attempts) mayReachAnotherNode(endpoints int) bool {
	if endpoints >= manyEndpoints || len(t.unanswered) >= balancedAttempts {
		return false
	}
	return slices.ContainsFunc(t.unanswered, func(e *EndpointError) bool {
		dns, lookup := errors.AsType[*net.DNSError](e.Err)
		unknownHost := lookup && dns.IsNotFound
		return !errors.Is(e.Err, ErrTLS) && !unknownHost
	})
}

// causes returns the first failure of each endpoint, because later failures may say no more than
// that the call's time ran out.
func (t *attempts) causes() (first []*EndpointError) {
	for _, e := range t.unanswered {
		if !slices.ContainsFunc(first, func(f *EndpointError) bool { return f.Endpoint == e.Endpoint }) {
			first = append(first, e)
		}
	}
	return first
}

func (t *attempts) metOnlyForeignClusters() bool {
	for _, e := range t.unanswered {
		if !slices.Contains(t.foreignAddresses, e.Endpoint) {
			return false
		}
	}
	return len(t.foreignAddresses) > 0
}

// final is the call's error after the last attempt.
func (t *attempts) final(ctx context.Context, last error) error {
	var e *api.Error
	decided := errors.As(last, &e) && e.Outcome() == api.OutcomeDone
	switch {
	case decided && t.unknownOutcome != nil && slices.Contains([]api.Code{api.CodeForbidden, api.CodeUnauthorized, api.CodeTableNotFound}, e.Code):
		// These refusals happen before the request reaches the table, so they do not tell whether
		// the earlier attempt was applied.
		return fmt.Errorf("%w; its repeat was refused: %s", t.unknownOutcome, e.Message)
	case decided:
		return last
	case t.unknownOutcome != nil:
		return t.unknownOutcome
	case errors.Is(ctx.Err(), context.Canceled):
		return ctx.Err()
	case errors.Is(last, errClusterReplaced):
		return last
	case t.metOnlyForeignClusters():
		return t.foreignCluster
	case len(t.unanswered) > 0 && t.refusal == nil:
		return &UnreachableError{Causes: t.causes()}
	case t.refusal != nil:
		return t.refusal
	}
	return last
}
