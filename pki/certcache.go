package pki

import (
	"crypto/sha256"
	"crypto/tls"
	"crypto/x509"
	"runtime"
	"sync"
	"weak"
)

// certCache lets all connections from the same client share one parsed copy of the client's
// certificates, which saves 5 KB per connection. crypto/tls has such a cache only for server
// certificates.
type certCache struct {
	// certs maps the SHA-256 of a certificate's DER to a weak.Pointer[x509.Certificate].
	certs sync.Map
}

// internAll replaces the certificates in cs with their cached copies. Although cs is a copy of the
// connection's state, it shares its slices with the connection, so the change reaches the
// connection too.
func (s *certCache) internAll(cs *tls.ConnectionState) {
	for i, c := range cs.PeerCertificates {
		cs.PeerCertificates[i] = s.intern(c)
	}
	for _, chain := range cs.VerifiedChains {
		for i, c := range chain {
			chain[i] = s.intern(c)
		}
	}
}

// intern returns the cached copy of a certificate. The entry is deleted when the copy is garbage
// collected.
func (s *certCache) intern(c *x509.Certificate) *x509.Certificate {
	key := sha256.Sum256(c.Raw)
	pointer := weak.Make(c)
	for {
		have, loaded := s.certs.LoadOrStore(key, pointer)
		if !loaded {
			runtime.AddCleanup(c, func(weak.Pointer[x509.Certificate]) { s.certs.CompareAndDelete(key, pointer) }, pointer)
			return c
		}
		if there := cachedCertificate(have); there != nil {
			return there
		}
		s.certs.CompareAndDelete(key, have)
	}
}

func cachedCertificate(have any) *x509.Certificate {
	if p, ok := have.(weak.Pointer[x509.Certificate]); ok {
		return p.Value()
	}
	return nil
}
