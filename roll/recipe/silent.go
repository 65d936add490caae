package recipe

import (
	"fmt"
	"strings"

	"tidal/node/kit/fault"
)

// SilentError is returned by View if no node answers.
type SilentError struct {
	Nodes int
	Why   string // error of the first node

	cause silenceCause
}

// NewSilentError returns the error for so many silent nodes. why is the failure of the first one's probe.
func NewSilentError(nodes int, why string) *SilentError {
	return &SilentError{Nodes: nodes, Why: why, cause: causeOfSilence(why)}
}

// silenceCause is the likely reason why a node does not answer.
type silenceCause int

const (
	causeUnknown          silenceCause = iota
	causeExpiredClient                 // The recipe's own certificate has expired.
	causeUntrustedServer               // The node's certificate is of an authority that the recipe does not trust.
	causeUntrustedClient               // The node has refused the client's certificate, or misses one.
	causeServerWantsTLS                // The recipe has no TLS, and the node has.
	causeServerLacksTLS                // The recipe has TLS, and the node has none.
	causeClosedConnection              // The node has accepted the connection, and has closed it without a reason.
)

// causeOfSilence classifies the failure of a probe. It reads the text, because a probe can be another program, such as
// etcdctl, and because gRPC keeps nothing else of a cause.
func causeOfSilence(failure string) silenceCause {
	says := func(text string) bool { return strings.Contains(failure, text) }

	switch {
	case says("the recipe's client certificate has expired"):
		return causeExpiredClient
	case says("certificate signed by unknown authority"):
		return causeUntrustedServer
	case says("tls: bad certificate"), says("tls: certificate required"), says("tls: unknown certificate authority"):
		return causeUntrustedClient
	case says("error reading server preface"), says("HTTP request to an HTTPS server"):
		return causeServerWantsTLS
	case says("handshake failed: EOF"), says("does not look like a TLS handshake"), says("HTTP response to HTTPS client"):
		return causeServerLacksTLS
	case says("broken pipe"), says("connection reset by peer"):
		return causeClosedConnection
	}
	return causeUnknown
}

// Error implements error.
func (e *SilentError) Error() string {
	if e.Nodes == 1 {
		return "the only node does not answer: " + e.Why
	}
	return fmt.Sprintf("none of the %d nodes answers: %s", e.Nodes, e.Why)
}

// ExitCode implements fault.Coded.
func (*SilentError) ExitCode() fault.Code { return fault.Unreachable }

// Advice implements fault.Advised.
func (e *SilentError) Advice() string {
	// A node refuses a certificate of another authority in the same ways as a missing one.
	const ifAlreadySet = "; if these are set already, the nodes may not trust the authority that has signed the client certificate"

	switch e.cause {
	case causeExpiredClient:
		return "replace that file and its key; `tidal certs renew` does so once tls.clients names it, see docs/reference/certificates.md#clients"
	case causeUntrustedServer:
		return "in the operator's file, set the cluster's ca to the authority that signed the nodes' certificates; " +
			"with a built-in profile, `tidal context add NAME --force --ca FILE` does that"
	case causeUntrustedClient:
		return "the nodes want a client certificate that they trust: `tidal context add NAME --force --cert FILE --key FILE`"
	case causeServerWantsTLS:
		return "if the nodes use TLS, run `tidal context add NAME --force --ca FILE`, if needed with --cert and --key" + ifAlreadySet
	case causeServerLacksTLS:
		return "the recipe uses TLS, but the nodes do not answer with TLS; if they run without it, add the context again " +
			"without --ca, --cert and --key: `tidal context add NAME --force --profile SYSTEM --node ID=HOST`; " +
			"that replaces the whole recipe, so name every node, and repeat your other settings"
	case causeClosedConnection:
		// Under TLS 1.3, a client writes before it learns that its certificate is refused, so it often misses that answer.
		return "the nodes accept a connection and then close it, as they do if they want TLS or a client certificate: " +
			"`tidal context add NAME --force --ca FILE --cert FILE --key FILE`" + ifAlreadySet
	case causeUnknown:
	}
	return "do the nodes answer this machine? their addresses are in the operator's file, which `tidal context show NAME` names"
}
