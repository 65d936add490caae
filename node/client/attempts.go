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

// errFollowed ends the attempts of a write whose position is of the cluster that the client has just left.
var errFollowed = errors.New("another cluster has taken the place of the client's cluster during the call, and nothing was done")

// attempts records the failed attempts of a call.
type attempts struct {
	positioned  bool                 // the write has a position
	cluster     *chooser.Identity    // to which a write is bound; nil: none yet
	stranger    *ChangedClusterError // the last answer of another cluster
	unsupported int                  // answers of a release that serves no proxy
	strangers   []string             // the addresses of such answers
	unknown     error                // of an attempt whose outcome is unknown
	refusal     error                // the last error response
	silent      []*EndpointError     // transport failures since the last response
}

// bind returns the cluster of the next attempt. No other cluster knows the position of a write, or whether it was applied.
func (t *attempts) bind(current *chooser.Identity) (*chooser.Identity, error) {
	if (t.positioned || t.unknown != nil) && t.cluster != nil && t.cluster != current {
		return nil, errFollowed
	}
	t.cluster = current
	return current, nil
}

// failed records a failed attempt, and returns the retry delay and whether to retry.
func (t *attempts) failed(endpoint string, q call, err error) (time.Duration, bool) {
	if other, ok := errors.AsType[*ChangedClusterError](err); ok {
		t.stranger = other
		t.strangers = append(t.strangers, endpoint)
		t.silent = append(t.silent, &EndpointError{Endpoint: endpoint, Err: errors.New("it belongs to another cluster, with id " + other.Got.String())})
		return 0, true
	}
	if silent, ok := errors.AsType[*transportError](err); ok {
		t.silent = append(t.silent, &EndpointError{Endpoint: endpoint, Err: silent.err})
		if silent.sent && q.writes {
			t.unknown = outcomeUnknown(t.silent[len(t.silent)-1])
		}
		return 0, !silent.sent || q.idempotent
	}
	t.silent = nil
	t.strangers = nil
	t.refusal = err
	var e *api.Error
	if !errors.As(err, &e) {
		return 0, false
	}
	wait, kind := max(e.RetryAfter, retryPause), api.KindOf(e.Code)
	if q.proxied {
		wait = retryPause
	}
	switch {
	case q.proxied && e.Code == api.CodeNotFound: // another node may have a later release
		t.unsupported++
		return wait, true
	case q.proxied && t.unknown == nil && (e.Code == api.CodeTooMany || e.Code == api.CodeDiskFull):
		return 0, false
	case e.Code == api.CodeTableFull && t.unknown == nil: // it lasts until somebody acts
		return 0, false
	case kind.Outcome == api.OutcomeNone:
		return wait, true
	case kind.Route && kind.Outcome == api.OutcomeUnknown:
		if q.writes {
			t.unknown = err
		}
		return wait, q.idempotent
	}
	return 0, false
}

// mayReachAnotherNode reports whether endpoints that have all failed are worth another round.
func (t *attempts) mayReachAnotherNode(endpoints int) bool {
	return endpoints < manyEndpoints && len(t.silent) < balancedAttempts &&
		slices.ContainsFunc(t.silent, func(e *EndpointError) bool {
			dns, lookup := errors.AsType[*net.DNSError](e.Err)
			return !errors.Is(e.Err, ErrTLS) && (!lookup || !dns.IsNotFound)
		})
}

// causes returns the first failure of each endpoint. A later one may only tell that the time ran out.
func (t *attempts) causes() (first []*EndpointError) {
	for _, e := range t.silent {
		if !slices.ContainsFunc(first, func(f *EndpointError) bool { return f.Endpoint == e.Endpoint }) {
			first = append(first, e)
		}
	}
	return first
}

func (t *attempts) metOnlyStrangers() bool {
	return len(t.strangers) > 0 && !slices.ContainsFunc(t.silent, func(e *EndpointError) bool { return !slices.Contains(t.strangers, e.Endpoint) })
}

// final is the call's error after the last attempt.
func (t *attempts) final(ctx context.Context, last error) error {
	var e *api.Error
	decided := errors.As(last, &e) && e.Outcome() == api.OutcomeDone
	switch {
	case decided && t.unknown != nil && slices.Contains([]api.Code{api.CodeForbidden, api.CodeUnauthorized, api.CodeTableNotFound}, e.Code):
		return fmt.Errorf("%w; its repeat was refused: %s", t.unknown, e.Message) // before the table was asked
	case decided:
		return last
	case t.unknown != nil:
		return t.unknown
	case errors.Is(ctx.Err(), context.Canceled):
		return ctx.Err()
	case errors.Is(last, errFollowed):
		return last
	case t.metOnlyStrangers():
		return t.stranger
	case len(t.silent) > 0 && t.refusal == nil:
		return &UnreachableError{Causes: t.causes()}
	case t.refusal != nil:
		return t.refusal
	}
	return last
}
