package pki

import (
	"crypto/x509"
	"fmt"
	"net/url"

	"tidal/node/kit/clip"
	"tidal/pki/certrules"
)

// signerID returns the URI that binds an authority to its cluster: the SPIFFE id of the trust
// domain, as SPIFFE specifies for signing certificates. A URI name constraint would make every
// verifier enforce the binding, but rustls rejects all certificates under such a constraint. This
// package therefore checks the cluster itself.
func signerID(cluster string) *url.URL { return &url.URL{Scheme: "spiffe", Host: cluster} }

// signerError reports an identity that was signed by the authority of another cluster.
type signerError struct {
	ID        Identity
	Authority string // common name of the authority
	Cluster   string // the authority's cluster
}

// Error implements error.
func (e *signerError) Error() string {
	return fmt.Sprintf("the certificate is %s, and its authority %q may sign for cluster %s alone", e.ID, clip.Input(e.Authority), clip.Input(e.Cluster))
}

// checkSigners checks that every authority in a verified chain may sign id, the leaf's identity. It
// returns a *signerError if an authority belongs to another cluster, and a plain error if a node's
// issuer has signed an identity that only the operator may grant.
func checkSigners(id Identity, chain []*x509.Certificate) error {
	for _, ca := range chain[1:] {
		if !certrules.MaySign(ca, id.Cluster) {
			return &signerError{ID: id, Authority: ca.Subject.CommonName, Cluster: certrules.SignsFor(ca)}
		}
		if err := checkNodeIssuer(id, ca); err != nil {
			return err
		}
	}
	return nil
}

// verify calls x509's Verify, and drops each chain in which an authority may not sign the
// certificate's identity. It fails if no chain remains.
func verify(c *x509.Certificate, o x509.VerifyOptions) ([][]*x509.Certificate, error) {
	chains, err := c.Verify(o)
	if err != nil {
		return nil, err
	}
	id, idErr := identityOf(c)
	var good [][]*x509.Certificate
	for _, chain := range chains {
		// A certificate without an identity passes here. Callers that need one report its absence.
		if err = checkSigners(id, chain); err == nil || idErr != nil {
			good = append(good, chain)
		}
	}
	if len(good) > 0 {
		return good, nil
	}
	return nil, err
}
