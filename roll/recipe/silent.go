package recipe

import (
	"cmp"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"net/http"
	"regexp"
	"strings"
	"syscall"
	"time"

	"tidal/node/kit/fault"
)

// SilentError is returned by View if no node answers.
type SilentError struct {
	Nodes int
	Why   string // error of the first node

	cause silenceCause
}

// NewSilentError returns the error for so many silent nodes. why says why the first one is silent, and failure is the
// error of its probe, or nil.
func NewSilentError(nodes int, why string, failure error) *SilentError {
	if silence, ok := errors.AsType[noAnswerError](failure); ok {
		failure = silence.error
	}

	cause := causeInText(why)
	if classified, ok := errors.AsType[classifiedError](failure); ok {
		cause = cmp.Or(classified.cause, cause)
	}
	return &SilentError{Nodes: nodes, Why: why, cause: cause}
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

// classifiedError is the failure of a probe with its likely cause. It does not wrap the original error, whose text may
// have a secret.
type classifiedError struct {
	error

	cause silenceCause
}

// causeByType classifies an error of Go's own network code.
func causeByType(failure error) silenceCause {
	record, isBadRecord := errors.AsType[tls.RecordHeaderError](failure)
	isNoHandshake := isBadRecord && record.Conn != nil // Package tls sets Conn only if the first record is not TLS.

	switch {
	case errors.As(failure, new(x509.UnknownAuthorityError)):
		return causeUntrustedServer
	case isNoHandshake, errors.Is(failure, http.ErrSchemeMismatch):
		return causeServerLacksTLS
	case errors.Is(failure, syscall.EPIPE), errors.Is(failure, syscall.ECONNRESET):
		return causeClosedConnection
	}
	return causeUnknown
}

// causeInText classifies a failure that has no type. A probe can be another program, such as etcdctl, and gRPC keeps only
// the text of a cause. Nor does package tls tell in any other way which alert it has received.
func causeInText(failure string) silenceCause {
	says := func(text string) bool { return strings.Contains(failure, text) }

	switch {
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
		return "replace that file and its key; `tidal certs renew` does so once tls.clients names it, see docs/systems/reference/certificates.md#clients"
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

// clientCertificates returns the recipe's own certificate, if it has one.
func (c *Cluster) clientCertificates() []tls.Certificate {
	if c.HTTP == nil {
		return nil
	}
	if transport, ok := c.HTTP.Transport.(*http.Transport); ok && transport.TLSClientConfig != nil {
		return transport.TLSClientConfig.Certificates
	}
	return nil
}

// blameExpiredClientCertificate explains a node's silence, if the recipe's own certificate has expired. The
// failure itself rarely shows that: a server that refuses the certificate may only break the connection.
func (c *Cluster) blameExpiredClientCertificate(failure error) error {
	own := c.clientCertificates()
	if len(own) == 0 || own[0].Leaf == nil || time.Now().Before(own[0].Leaf.NotAfter) {
		return failure
	}
	explained := fmt.Errorf("the recipe's client certificate has expired, so the node may well be serving others: %s was valid until %s (%s)",
		c.getenv("TIDAL_ROLL_CERT"), own[0].Leaf.NotAfter.Format(time.RFC3339), failure.Error())
	return classifiedError{error: explained, cause: causeExpiredClient}
}

// saysNothingOfNode reports whether a probe has failed in a way that a serving node can cause too: one side has refused the
// other's TLS, the node's name has no address here, or nothing has come back, as behind a firewall. It reads the text,
// because gRPC and the recipe's commands keep nothing else of a cause.
func saysNothingOfNode(failure error) bool {
	text := failure.Error()
	isBarred := regexp.MustCompile(`\b(tls|x509): |no such host`).MatchString(text)

	silence := regexp.MustCompile(`(?i)did not answer in time|did not end within|i/o timeout|timed out|timeout expired|deadline exceeded|` +
		`no route to host|network is unreachable`)
	// A client that tries again until its deadline names the refusal too, which shows that nothing listens.
	wasRefused := strings.Contains(strings.ToLower(text), "connection refused")
	return isBarred || (silence.MatchString(text) && !wasRefused)
}
