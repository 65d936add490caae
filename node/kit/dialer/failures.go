package dialer

import (
	"errors"
	"net"
)

// These errors mark a mistake in the scheme of a server's address.
var (
	// ErrNoScheme marks the refusal of an address such as HOST:PORT, where a URL is needed.
	ErrNoScheme = errors.New("the address has no scheme")
	// ErrServerWantsTLS marks the answer of a server with TLS to a request in plaintext.
	ErrServerWantsTLS = errors.New("the server wants TLS")
)

// IsAlert reports whether the other side has ended a TLS connection with an alert, as it does if it refuses a certificate.
func IsAlert(err error) bool {
	failure, ok := errors.AsType[*net.OpError](err)
	return ok && failure.Op == "remote error" // crypto/tls has no type for an alert that it has received.
}
