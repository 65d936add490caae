package handshake

import (
	"bufio"
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"io"
	"net"
	"net/url"
	"os"
	"time"

	"tidal/node/kit/dialer"
)

const (
	maxGreeting = 4 << 20 // This limits the line with which a NATS server begins, in bytes.
	// verdictTime limits the wait for a server that neither refuses a client nor hangs up after it.
	verdictTime = 3 * time.Second
)

// ErrTimeout is the error for a server that has not answered when the context ends.
var ErrTimeout = errors.New("it did not answer in time")

// Result describes one handshake. The chain is unverified, because an expired or untrusted
// certificate is the one that an operator most needs to see.
type Result struct {
	Chain              []*x509.Certificate // It begins with the server's own certificate.
	Version            uint16
	Protocol           string // The server has chosen it from those that were offered.
	AsksForCertificate bool
	Refusal            error // This is the alert with which the server has refused the client, or nil.
	// AuthorityNames has the subjects of the authorities that the server names for clients. Not every server does.
	AuthorityNames [][]byte
}

// ErrHungUp is the refusal of a server that ends the connection after the handshake, without an alert.
var ErrHungUp = errors.New("it hangs up after the handshake")

// verdictReader returns the refusal of a server that has asked for a certificate, or nil.
type verdictReader func(*tls.Conn) error

// Try makes a handshake, and sends no request. The schemes postgres and nats select protocols that
// begin without TLS. The client presents the first certificate in own, if there is one.
func Try(ctx context.Context, address *url.URL, own []tls.Certificate, protocols ...string) (Result, error) {
	return try(ctx, address, own, protocols, awaitRefusal)
}

// TryNATS is like Try, and also waits for a word of the server. NATS compares a key with its pinned_certs only
// after the handshake, and then hangs up without an alert.
func TryNATS(ctx context.Context, address *url.URL, own []tls.Certificate) (Result, error) {
	return try(ctx, address, own, nil, func(conn *tls.Conn) error {
		if address.Scheme == "nats" { // The server has greeted before the handshake, and says no more by itself.
			_, _ = io.WriteString(conn, "PING\r\n") // If the server is gone already, the read shows why.
		}

		_ = conn.SetReadDeadline(time.Now().Add(verdictTime))
		_, readErr := conn.Read(make([]byte, 1))
		switch {
		case readErr == nil, errors.Is(readErr, os.ErrDeadlineExceeded):
			return nil
		case dialer.IsAlert(readErr):
			return readErr
		}
		return ErrHungUp
	})
}

func try(ctx context.Context, address *url.URL, own []tls.Certificate, protocols []string, readVerdict verdictReader) (result Result, err error) {
	defer func() {
		if ctx.Err() != nil { // Its end closes the connection, and the error of that would mislead.
			result = Result{}
			err = ErrTimeout
		}
	}()

	conn, err := new(dialer.Dialer).DialContext(ctx, "tcp", address.Host)
	if err != nil {
		return result, err
	}
	hangUp := func() { _ = conn.Close() } // No request is sent, so nothing can be lost.
	defer hangUp()
	defer context.AfterFunc(ctx, hangUp)()
	if err = startTLS(conn, address.Scheme); err != nil {
		return result, err
	}

	secured, result, err := Over(ctx, conn, address.Hostname(), own, protocols...)
	defer func() { _ = secured.Close() }() // A server logs an error unless TLS ends in order.
	switch {
	case err == nil && result.AsksForCertificate:
		result.Refusal = readVerdict(secured)
	case dialer.IsAlert(err) && len(result.Chain) > 0:
		result.Refusal = err
		return result, nil
	}
	return result, err
}

// Over makes a handshake on a connection that the caller has opened and closes. It does not wait for the server's verdict
// on the client, so Refusal is nil. After an error, the result has what was seen until then, and the TLS connection can
// only be closed.
func Over(ctx context.Context, conn net.Conn, host string, own []tls.Certificate, protocols ...string) (*tls.Conn, Result, error) {
	var result Result
	secured := tls.Client(conn, &tls.Config{
		MinVersion:         tls.VersionTLS12,
		ServerName:         host,
		NextProtos:         protocols,
		InsecureSkipVerify: true, //nolint:gosec // The caller judges the chain, and trusts no data.
		VerifyConnection: func(state tls.ConnectionState) error {
			result.Chain = state.PeerCertificates
			result.Version = state.Version
			result.Protocol = state.NegotiatedProtocol
			return nil
		},
		GetClientCertificate: func(request *tls.CertificateRequestInfo) (*tls.Certificate, error) {
			result.AuthorityNames = request.AcceptableCAs
			result.AsksForCertificate = true
			if len(own) == 0 {
				return &tls.Certificate{}, nil
			}
			return &own[0], nil
		},
	})

	err := secured.HandshakeContext(ctx)
	return secured, result, err
}

// awaitRefusal returns the server's alert, or nil. In TLS 1.3 it arrives only after the client has
// completed its handshake. Closing our side makes a server that has no objection hang up at once.
func awaitRefusal(conn *tls.Conn) error {
	_ = conn.CloseWrite() // If the server is gone already, its alert can still be read.
	_ = conn.SetReadDeadline(time.Now().Add(verdictTime))
	if _, err := conn.Read(make([]byte, 1)); dialer.IsAlert(err) {
		return err
	}
	return nil
}

// startTLS carries out the part of a protocol that precedes the handshake.
func startTLS(conn net.Conn, protocol string) error {
	switch protocol {
	case "nats": // The server first sends a line of information.
		_, err := bufio.NewReader(io.LimitReader(conn, maxGreeting)).ReadString('\n')
		return err
	case "postgres":
		const sslRequest = "\x00\x00\x00\x08\x04\xd2\x16\x2f"
		if _, err := io.WriteString(conn, sslRequest); err != nil {
			return err
		}
		reply := make([]byte, 1)
		if _, err := io.ReadFull(conn, reply); err != nil {
			return err
		}
		if reply[0] != 'S' {
			return errors.New("the server does not offer TLS")
		}
	}
	return nil
}
