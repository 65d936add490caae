package generic

import (
	"bufio"
	"cmp"
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/url"
	"slices"
	"strings"
)

// TLSSettings are the keys that describe a node's certificates.
type TLSSettings struct {
	// Served lists the addresses at which a node serves a certificate, as HOST:PORT. The prefixes
	// postgres:// and nats:// select protocols that begin without TLS.
	Served []string `json:",omitempty" toml:"served"`
}

// served sets the addresses of each node's certificates. The default is that of an https probe.
func (p *problems) served(c *Config, s *TLSSettings) {
	for i := range c.members {
		m := &c.members[i]
		if s == nil || s.Served == nil {
			m.served = c.addressOfHTTPSProbe(m)
			continue
		}
		for _, text := range s.Served {
			address, err := servedAddress(text, m.vars)
			if err != nil {
				p.add("tls.served", fmt.Errorf("%w, for node %s", err, m.id))
				return
			}
			m.served = append(m.served, address)
		}
	}
}

func (c *Config) addressOfHTTPSProbe(m *member) []*url.URL {
	for _, text := range []string{c.ready.url, c.incarnation.url} {
		address, err := url.Parse(c.secrets.inURL(fill(text, m.vars)))
		if err == nil && address.Scheme == "https" {
			return []*url.URL{{Host: net.JoinHostPort(address.Hostname(), cmp.Or(address.Port(), "443"))}}
		}
	}
	return nil
}

func servedAddress(text string, vars map[string]string) (*url.URL, error) {
	if err := checkText(text, vars); err != nil {
		return nil, err
	}
	filled := fill(text, vars)
	if !strings.Contains(filled, "://") {
		filled = "//" + filled
	}
	address, err := url.Parse(filled)
	hasHostAndPort := err == nil && address.Hostname() != "" && address.Port() != ""
	if !hasHostAndPort || !slices.Contains([]string{"", "https", "postgres", "nats"}, address.Scheme) {
		return nil, fmt.Errorf("has %q: want HOST:PORT, postgres://HOST:PORT or nats://HOST:PORT", text)
	}
	return address, nil
}

// firstToExpire returns the certificate with the earliest end among those that a node serves.
func (c *Cluster) firstToExpire(ctx context.Context, m *member) (*x509.Certificate, error) {
	ctx, cancel := context.WithTimeout(ctx, c.Config.probeLimit)
	defer cancel()
	var first *x509.Certificate
	for _, address := range m.served {
		certificate, err := c.servedCertificate(ctx, address)
		if err != nil && ctx.Err() != nil {
			err = errors.New("it did not answer in time")
		}
		if err != nil {
			return nil, errors.New(c.Config.secrets.hide(address.Host + ": " + err.Error()))
		}
		if first == nil || certificate.NotAfter.Before(first.NotAfter) {
			first = certificate
		}
	}
	return first, nil
}

// servedCertificate makes a handshake and returns the server's certificate, even if it is invalid.
// An expired certificate is the one that the operator most needs to see.
func (c *Cluster) servedCertificate(ctx context.Context, address *url.URL) (*x509.Certificate, error) {
	conn, err := new(net.Dialer).DialContext(ctx, "tcp", address.Host)
	if err != nil {
		return nil, err
	}
	hangUp := func() { _ = conn.Close() } // No request is sent, so nothing can be lost.
	defer hangUp()
	defer context.AfterFunc(ctx, hangUp)()
	if err = startTLS(conn, address.Scheme); err != nil {
		return nil, err
	}
	config := &tls.Config{MinVersion: tls.VersionTLS12}
	if transport, ok := c.HTTP.Transport.(*http.Transport); ok && transport.TLSClientConfig != nil {
		config = transport.TLSClientConfig.Clone()
	}
	config.ServerName = address.Hostname()
	secured := tls.Client(conn, config)
	defer func() { _ = secured.Close() }() // A server logs an error unless TLS ends in order.
	err = secured.HandshakeContext(ctx)
	if invalid, ok := errors.AsType[*tls.CertificateVerificationError](err); ok {
		return invalid.UnverifiedCertificates[0], nil
	}
	if chain := secured.ConnectionState().PeerCertificates; len(chain) > 0 {
		return chain[0], nil
	}
	return nil, cmp.Or(err, errors.New("it sent no certificate"))
}

// startTLS carries out the part of a protocol that precedes the handshake.
func startTLS(conn net.Conn, protocol string) error {
	switch protocol {
	case "nats": // The server first sends a line of information.
		_, err := bufio.NewReader(io.LimitReader(conn, pageMax)).ReadString('\n')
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
