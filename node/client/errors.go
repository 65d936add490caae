package client

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"strings"
	"time"

	"tidal/node/api"
	"tidal/node/kit/dialer"
	"tidal/node/kit/fault"
)

// ErrUnreachable is wrapped by the error of a call that no endpoint answered.
var ErrUnreachable error = &kindError{"no node could be reached", fault.Unreachable}

// ErrTLS is wrapped in addition to ErrUnreachable if an endpoint was reachable but TLS failed,
// usually over a certificate.
var ErrTLS error = &kindError{"tls", fault.Auth}

// kindError marks a kind of failure, for errors.Is and for the exit code of a command.
type kindError struct {
	text string
	code fault.Code
}

func (e *kindError) Error() string        { return e.text }
func (e *kindError) ExitCode() fault.Code { return e.code }

// EndpointError is the failure of one endpoint to answer.
type EndpointError struct {
	Endpoint string
	Err      error
}

// Error names the endpoint and the cause.
func (e *EndpointError) Error() string { return e.Endpoint + ": " + e.Err.Error() }

// Unwrap returns the cause.
func (e *EndpointError) Unwrap() error { return e.Err }

// UnreachableError lists the failure of each endpoint.
type UnreachableError struct {
	Causes []*EndpointError
}

// Error lists the endpoints with their causes.
func (e *UnreachableError) Error() string {
	var b strings.Builder
	b.WriteString(ErrUnreachable.Error())
	for i, c := range e.Causes {
		sep := "; "
		if i == 0 {
			sep = ": "
		}
		b.WriteString(sep + c.Error())
	}
	return b.String()
}

// Unwrap returns ErrUnreachable and the causes.
func (e *UnreachableError) Unwrap() []error {
	all := []error{ErrUnreachable}
	for _, c := range e.Causes {
		all = append(all, c)
	}
	return all
}

// transportError is an attempt that ended without a response.
type transportError struct {
	err  error
	sent bool // a connection was established, so the request may have arrived
}

func (e *transportError) Error() string { return e.err.Error() }
func (e *transportError) Unwrap() error { return e.err }

// timeoutError reports that an endpoint exceeded its share of a call's time.
type timeoutError struct{ after time.Duration }

func (e *timeoutError) Error() string {
	return fmt.Sprintf("no answer within %v", e.after.Round(time.Millisecond))
}

// Timeout implements net.Error.
func (e *timeoutError) Timeout() bool { return true }

// Temporary implements net.Error.
func (e *timeoutError) Temporary() bool { return true }

// ErrCertificateRefused is wrapped, together with ErrTLS, if a node rejects the client's certificate.
var ErrCertificateRefused = errors.New("the node refused this client's certificate")

// classify wraps TLS failures in ErrTLS and marks them as not sent.
func (e *transportError) classify() *transportError {
	op, ok := errors.AsType[*net.OpError](e.err)
	switch {
	case ok && dialer.IsAlert(op):
		// The server rejected our certificate. In TLS 1.3 the client sees this only on its first
		// read, but the server has not read the request.
		return &transportError{err: fmt.Errorf("%w: %w: %w", ErrTLS, ErrCertificateRefused, op.Err)}
	case !e.sent && !isNetwork(e.err):
		return &transportError{err: fmt.Errorf("%w: %w", ErrTLS, e.err)}
	}
	return e
}

// isNetwork reports whether a connection failed below TLS.
func isNetwork(err error) bool {
	var (
		op  *net.OpError
		dns *net.DNSError
		out net.Error
	)
	connectionFailed := errors.As(err, &op) || errors.As(err, &dns) || errors.Is(err, io.EOF)
	timedOut := errors.As(err, &out) && out.Timeout()
	contextEnded := errors.Is(err, context.Canceled) || errors.Is(err, context.DeadlineExceeded)
	return connectionFailed || timedOut || contextEnded
}

// outcomeUnknown returns the error for a write that was sent and got no response.
func outcomeUnknown(cause error) error {
	return fmt.Errorf("%w: %w", &api.Error{
		Code:    api.CodeOutcomeUnknown,
		Message: "no answer came after the request was sent: it may or may not have been applied",
		Hint:    "check whether it was applied, or send it again with the same Idempotency-Key",
	}, cause)
}

// explainOlderRelease rewords the errors with which a node rejects an unknown path, method
// or forwarded call. This client sends only requests that its own release knows, so such a node
// must be older. The error's code is kept, because callers test it. The messages decide, because those releases
// have no codes of their own for these errors.
func explainOlderRelease(endpoint string, e *api.Error) {
	peer, _, unknownCall := strings.Cut(e.Message, " does not know method ")
	switch {
	case e.Code == api.CodeMethodNotAllowed, e.Code == api.CodeNotFound && e.Message == "there is nothing at this path":
		e.Message = endpoint + ": this node runs an older release, which does not support the request"
	case e.Code == api.CodeBadRequest && unknownCall && strings.HasPrefix(peer, "node "):
		e.Message = peer + " runs an older release, which does not support the request"
	default:
		return
	}
	e.Hint = "upgrade all nodes with `tidal roll --binary FILE`; `tidal status` shows their releases"
}

// mayBeCutOff reports whether err suggests that the node is cut off from its peers. The next
// attempt should then use another connection, which may lead to another node.
func mayBeCutOff(err error) bool {
	code := api.CodeOf(err)
	return code == api.CodeNoOwner || code == api.CodeOwnerUnreachable || code == api.CodeNotReady
}
