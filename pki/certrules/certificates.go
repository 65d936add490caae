package certrules

import (
	"crypto/sha256"
	"crypto/x509"
	"encoding/hex"
	"encoding/pem"
	"time"
)

// The files in the folder of a node or a client.
const (
	BundleFile = "bundle.crt"
	CertFile   = "tls.crt"
	KeyFile    = "tls.key"
	// RenewalFile exists only if the certificate is automatic.
	RenewalFile = "renewal.json"
	// AddedFile holds the roots that an operator adds by hand, on a node without tls.ca.
	AddedFile = "ca.crt"
)

// Backdate is the time by which the certificate of a node or a client begins before its signing, so that a machine with
// a slow clock accepts it.
const Backdate = time.Hour

// Fingerprint returns the SHA-256 of a certificate or a public key in DER, in hex.
func Fingerprint(der []byte) string {
	sum := sha256.Sum256(der)
	return hex.EncodeToString(sum[:])
}

// KeyOf returns the fingerprint of a certificate's public key.
func KeyOf(c *x509.Certificate) string { return Fingerprint(c.RawSubjectPublicKeyInfo) }

// Pool returns a pool of certificates.
func Pool(certs ...*x509.Certificate) *x509.CertPool {
	pool := x509.NewCertPool()
	for _, c := range certs {
		pool.AddCert(c)
	}
	return pool
}

// EncodePEM returns certificates in PEM.
func EncodePEM(certs ...*x509.Certificate) (text []byte) {
	for _, c := range certs {
		text = append(text, pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: c.Raw})...)
	}
	return text
}

// DecodePEM returns the DER of each block in a text that tidal has written. Package pki reads the files of users.
func DecodePEM(text []byte) (der [][]byte) {
	for block, rest := pem.Decode(text); block != nil; block, rest = pem.Decode(rest) {
		der = append(der, block.Bytes)
	}
	return der
}

// RootMargin is the time before its end from which a root should be replaced. With half a year left it signs no
// intermediate any more.
const RootMargin = 365 * 24 * time.Hour

// NamesOf returns the host names and addresses in a certificate.
func NamesOf(c *x509.Certificate) []string {
	names := append([]string(nil), c.DNSNames...)
	for _, ip := range c.IPAddresses {
		names = append(names, ip.String())
	}
	return names
}
