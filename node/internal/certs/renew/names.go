package renew

import (
	"crypto"
	"crypto/rand"
	"crypto/x509"
	"crypto/x509/pkix"
	"errors"
	"net"
	"slices"

	"tidal/pki/certrules"
)

// Covers reports whether a certificate with the names is valid for a host.
func Covers(names []string, host string) bool {
	var c x509.Certificate
	for _, name := range names {
		if ip := net.ParseIP(name); ip != nil {
			c.IPAddresses = append(c.IPAddresses, ip)
		} else {
			c.DNSNames = append(c.DNSNames, name)
		}
	}
	return c.VerifyHostname(host) == nil
}

// HasNames reports whether a certificate has exactly these names, in any order.
func HasNames(c *x509.Certificate, names []string) bool {
	has := slices.Sorted(slices.Values(certrules.NamesOf(c)))
	wanted := slices.Sorted(slices.Values(names))
	return slices.Equal(slices.Compact(has), slices.Compact(wanted))
}

// Statement is the kind of a signing request by which a key vouches for its common name, without a certificate. The
// request names the kind as its organization, so that no other request of the key can stand for it.
type Statement string

// The statements.
const (
	StatesHost      Statement = "tidal host"      // the node is at this host
	StatesSuccessor Statement = "tidal successor" // the key with this fingerprint replaces the signer
)

func (s Statement) sign(key crypto.Signer, text string) ([]byte, error) {
	return x509.CreateCertificateRequest(rand.Reader, &x509.CertificateRequest{Subject: pkix.Name{Organization: []string{string(s)}, CommonName: text}}, key)
}

// Read verifies a statement, and returns the fingerprint of its key and its text.
func (s Statement) Read(der []byte) (key, text string, _ error) {
	request, err := x509.ParseCertificateRequest(der)
	if err != nil {
		return "", "", err
	}
	if !slices.Equal(request.Subject.Organization, []string{string(s)}) {
		return "", "", errors.New("its organization is not " + string(s))
	}
	return certrules.Fingerprint(request.RawSubjectPublicKeyInfo), request.Subject.CommonName, request.CheckSignature()
}
