package recipe

import (
	"cmp"
	"context"
	"crypto/x509"
	"errors"
	"fmt"
	"net"
	"net/url"
	"slices"
	"strings"

	"tidal/pki/handshake"
)

// served sets the addresses at which each node serves its certificates. Without tls.served, it uses
// the address of the probe "ready" or "incarnation", or a profile's value "url", if that is an https URL.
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
	texts := []string{c.ready.url, c.incarnation.url}
	if c.profile != nil {
		texts = append(texts, m.vars["url"])
	}
	for _, text := range texts {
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

// firstToExpire fetches the certificates that node m serves, and returns the one that expires first.
func (c *Cluster) firstToExpire(ctx context.Context, m *member) (*x509.Certificate, error) {
	ctx, cancel := context.WithTimeout(ctx, c.Config.probeLimit)
	defer cancel()
	own := c.clientCertificates()
	var first *x509.Certificate
	for _, address := range m.served {
		result, err := handshake.Try(ctx, address, own)
		if err != nil {
			return nil, errors.New(c.Config.secrets.hide(address.Host + ": " + err.Error()))
		}
		certificate := result.Chain[0]
		if first == nil || certificate.NotAfter.Before(first.NotAfter) {
			first = certificate
		}
	}
	return first, nil
}
