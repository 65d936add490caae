package pki

import (
	"cmp"
	"crypto/x509"
	"fmt"
	"net/url"
	"slices"
	"strings"
)

// signerID returns the URI that binds an authority to its cluster: the SPIFFE id of the trust domain, as SPIFFE
// specifies for signing certificates. A URI name constraint would make every verifier enforce the binding, but rustls
// rejects all certificates under such a constraint. This package therefore checks the cluster itself.
func signerID(cluster string) *url.URL { return &url.URL{Scheme: "spiffe", Host: cluster} }

// clusterOfSigner returns the cluster of a tidal authority. It returns "" for other CAs, which may sign for several
// trust domains.
func clusterOfSigner(ca *x509.Certificate) string {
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

// signsFor returns the cluster that an authority may sign for, or "" for any. Authorities from release 0.1.0 have it in
// a name constraint.
func signsFor(ca *x509.Certificate) string {
	return cmp.Or(clusterOfSigner(ca), strings.Join(ca.PermittedURIDomains, ", "))
}

// maySign reports whether an authority may sign for a cluster. It is called for each request.
func maySign(ca *x509.Certificate, cluster string) bool {
	if own := clusterOfSigner(ca); own != "" {
		return own == cluster
	}
	return len(ca.PermittedURIDomains) == 0 || slices.Contains(ca.PermittedURIDomains, cluster)
}

// signerError reports an identity that was signed by the authority of another cluster.
type signerError struct {
	ID        Identity
	Authority string // common name of the authority
	Cluster   string // the authority's cluster
}

// Error implements error.
func (e *signerError) Error() string {
	return fmt.Sprintf("the certificate is %s, and its authority %q may sign for cluster %s alone", e.ID, clip(e.Authority), clip(e.Cluster))
}

// checkSigners returns a *signerError if an authority in a verified chain may not sign for
// the cluster of the leaf's identity, and another error if it may not sign that identity.
func checkSigners(id Identity, chain []*x509.Certificate) error {
	for _, ca := range chain[1:] {
		if !maySign(ca, id.Cluster) {
			return &signerError{ID: id, Authority: ca.Subject.CommonName, Cluster: signsFor(ca)}
		}
		if err := checkNodeIssuer(id, ca); err != nil {
			return err
		}
	}
	return nil
}

// verify is x509's Verify, without the chains whose authorities may not sign for the cluster
// of the certificate's identity.
func verify(c *x509.Certificate, o x509.VerifyOptions) ([][]*x509.Certificate, error) {
	chains, err := c.Verify(o)
	if err != nil {
		return nil, err
	}
	id, idErr := identityOf(c)
	var good [][]*x509.Certificate
	for _, chain := range chains {
		// Callers that need an identity report its absence.
		if err = checkSigners(id, chain); err == nil || idErr != nil {
			good = append(good, chain)
		}
	}
	if len(good) > 0 {
		return good, nil
	}
	return nil, err
}
