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

// Advice implements fault.Advised. It has only the text of the failure, because a probe can be another program, such as etcdctl.
func (e *SilentError) Advice() string {
	says := func(text string) bool { return strings.Contains(e.Why, text) }

	// A node refuses a certificate of another authority in the same ways as a missing one.
	const ifAlreadySet = "; if these are set already, the nodes may not trust the authority that has signed the client certificate"

	switch {
	case says("the recipe's client certificate has expired"):
		return "replace that file and its key; `tidal certs renew` does so once tls.clients names it, see docs/reference/certificates.md#clients"
	case says("certificate signed by unknown authority"):
		return "in the operator's file, set the cluster's ca to the authority that signed the nodes' certificates; " +
			"with a built-in profile, `tidal context add NAME --force --ca FILE` does that"
	case says("tls: bad certificate"), says("tls: certificate required"), says("tls: unknown certificate authority"):
		return "the nodes want a client certificate that they trust: `tidal context add NAME --force --cert FILE --key FILE`"
	case says("error reading server preface"), says("HTTP request to an HTTPS server"):
		return "if the nodes use TLS, run `tidal context add NAME --force --ca FILE`, if needed with --cert and --key" + ifAlreadySet
	case says("handshake failed: EOF"), says("does not look like a TLS handshake"), says("HTTP response to HTTPS client"):
		return "the recipe uses TLS, but the nodes do not answer with TLS; if they run without it, add the context again " +
			"without --ca, --cert and --key: `tidal context add NAME --force --profile SYSTEM --node ID=HOST`; " +
			"that replaces the whole recipe, so name every node, and repeat your other settings"
	case says("broken pipe"), says("connection reset by peer"):
		// Under TLS 1.3, a client writes before it learns that its certificate is refused, so it often misses that answer.
		return "the nodes accept a connection and then close it, as they do if they want TLS or a client certificate: " +
			"`tidal context add NAME --force --ca FILE --cert FILE --key FILE`" + ifAlreadySet
	}
	return "do the nodes answer this machine? their addresses are in the operator's file, which `tidal context show NAME` names"
}
