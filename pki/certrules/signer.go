package certrules

import (
	"cmp"
	"crypto/x509"
	"slices"
	"strings"
)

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
