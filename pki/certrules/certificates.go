package certrules

import (
	"cmp"
	"crypto/sha256"
	"crypto/x509"
	"encoding/hex"
	"encoding/pem"
	"iter"
	"slices"
	"strings"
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

// PEMBlocks yields each block in a text, and the part of the text that was consumed since the previous block. That part
// includes what pem.Decode skips silently: other text, and damaged blocks.
func PEMBlocks(text []byte) iter.Seq2[*pem.Block, []byte] {
	return func(yield func(*pem.Block, []byte) bool) {
		for unread := text; ; {
			block, rest := pem.Decode(unread)
			if block == nil || !yield(block, unread[:len(unread)-len(rest)]) {
				return
			}
			unread = rest
		}
	}
}

// DecodePEM returns the DER of each block in a text that tidal has written. Package pki reads the files of users.
func DecodePEM(text []byte) (der [][]byte) {
	for block := range PEMBlocks(text) {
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

// RecentClient is the time for which a client counts as in use after its last handshake. It covers nightly jobs.
const RecentClient = 25 * time.Hour

// ClusterOfSigner returns the cluster of a tidal authority. It returns "" for other CAs, which may sign for several
// trust domains.
func ClusterOfSigner(ca *x509.Certificate) string {
	for _, u := range ca.URIs {
		if u.Scheme != "spiffe" || u.Path != "" {
			continue
		}
		name, ours := strings.CutPrefix(ca.Subject.CommonName, "tidal ")
		rest, named := strings.CutPrefix(name, u.Host)
		if ours && named && strings.HasPrefix(rest, " ") {
			return u.Host
		}
	}
	return ""
}

// SignsFor returns the cluster that an authority may sign for, or "" for any. Authorities from release 0.1.0 have it in
// a name constraint.
func SignsFor(ca *x509.Certificate) string {
	return cmp.Or(ClusterOfSigner(ca), strings.Join(ca.PermittedURIDomains, ", "))
}

// MaySign reports whether an authority may sign for a cluster. It is called for each request.
func MaySign(ca *x509.Certificate, cluster string) bool {
	if own := ClusterOfSigner(ca); own != "" {
		return own == cluster
	}
	return len(ca.PermittedURIDomains) == 0 || slices.Contains(ca.PermittedURIDomains, cluster)
}

// Identities returns the SPIFFE ids in a certificate. One of tidal has exactly one.
func Identities(c *x509.Certificate) (found []string) {
	for _, u := range c.URIs {
		if strings.EqualFold(u.Scheme, "spiffe") {
			found = append(found, u.String())
		}
	}
	return found
}

// NamesIssuer reports whether a common name is that of the node's issuer with a key, given as its fingerprint.
func NamesIssuer(commonName, key string) bool {
	return strings.HasSuffix(commonName, " issuing "+key[:min(len(key), 8)])
}

// Holder returns the name by which commands know the holder of an identity: a client's name, or node/ID. Any other text
// is returned as it is.
func Holder(identity string) string {
	path, ok := strings.CutPrefix(identity, "spiffe://")
	parts := strings.Split(path, "/")
	switch {
	case ok && len(parts) == 3 && parts[1] == "node":
		return "node/" + parts[2]
	case ok && len(parts) == 4 && parts[1] == "role":
		return parts[3]
	}
	return identity
}

// RenewalName returns the argument of `tidal certs renew` for a node or a client. A client that is called ca keeps its
// kind, because ca alone means the intermediate authority.
func RenewalName(kind, name string) string {
	if kind == "client" && name != "ca" {
		return name
	}
	return kind + "/" + name
}
