package proxy

import (
	"errors"
	"sync"
	"time"

	"tidal/node/api"
	"tidal/node/client"
)

// refusalOfRefresh is refusalOf for the proxy's own requests, whose only conflict is a node that is too old.
func refusalOfRefresh(err error) *api.Error {
	if api.CodeOf(err) == api.CodeConflict {
		return api.AsError(err)
	}
	return refusalOf(err)
}

// refusalOf returns the caller's error for a failure that lasts until somebody acts, and otherwise nil. Libraries do not
// retry after these codes, so the application sees the cause.
func refusalOf(err error) *api.Error {
	if other, ok := errors.AsType[*client.ChangedClusterError](err); ok {
		return &api.Error{
			Code: api.CodeConflict, Message: "the proxy's nodes belong to another cluster, with id " + other.Got.String(),
			Hint: "if that is intended, restart the proxy",
		}
	}
	if mixed, ok := errors.AsType[*client.MixedClustersError](err); ok {
		return &api.Error{Code: api.CodeConflict, Message: mixed.Error(), Hint: "start the proxy with the endpoints of one cluster"}
	}
	if silent, ok := errors.AsType[*client.UnreachableError](err); ok {
		return tlsRefusal(silent.Causes)
	}
	return nil
}

// tlsRefusal takes one node's refusal of the proxy's certificate for that of all. Any other failure of TLS may be a
// stranger's, and counts only if every endpoint has it.
func tlsRefusal(causes []*client.EndpointError) *api.Error {
	failed := 0
	for _, cause := range causes {
		if !errors.Is(cause, client.ErrTLS) {
			continue
		}
		failed++
		if failed == len(causes) || errors.Is(cause, client.ErrCertificateRefused) {
			return &api.Error{
				Code: api.CodeUnauthorized, Message: "the proxy cannot connect: " + cause.Err.Error(),
				Hint: "if its certificate is revoked, has expired or is of another cluster, give it a new one",
			}
		}
	}
	return nil
}

// withoutRepeats passes on an error that stays the same only once an hour. A refused client tries to renew every second.
func withoutRepeats(report func(error)) func(error) {
	var mu sync.Mutex
	var last string
	var told time.Time
	return func(err error) {
		mu.Lock()
		repeated := err.Error() == last && time.Since(told) < time.Hour
		if !repeated {
			last = err.Error()
			told = time.Now()
		}
		mu.Unlock()
		if !repeated {
			report(err)
		}
	}
}
