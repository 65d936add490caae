package renew

import (
	"crypto/x509"
	"errors"
	"fmt"
	"slices"
	"time"

	"tidal/node/api"
	"tidal/pki/certrules"
)

// ErrUntrusted is wrapped by errors about a trust record or a server that does not belong to the holder's cluster.
var ErrUntrusted = errors.New("not trusted")

// Record is a trust record whose signature has been verified.
type Record struct {
	Signed  api.SignedTrust
	Cluster string
	Number  uint64
	Life    time.Duration
	Signer  *x509.Certificate // the root that signed the record
	Roots   []*x509.Certificate
	Issuers []Issuer
	Bridge  *x509.Certificate // may be nil

	revoked []string
}

// Issuer is an issuer of a Record.
type Issuer struct {
	Node, Key  string
	Cert, Root *x509.Certificate
}

// Verify returns a record if one of the trusted roots, or a successor of one, has signed it for the cluster.
func Verify(s api.SignedTrust, cluster string, trusted func(root *x509.Certificate) bool) (*Record, error) {
	t, err := s.Decode()
	if err != nil {
		return nil, err
	}
	r := &Record{Signed: s, Cluster: t.Cluster, Number: t.Number, Life: t.Lifetime(), revoked: t.Revoked}
	if r.Roots, err = parseAll(t.Roots); err != nil {
		return nil, err
	}
	if t.Cluster != cluster {
		return nil, fmt.Errorf("%w: the trust record is of cluster %q, not of cluster %s", ErrUntrusted, t.Cluster, cluster)
	}
	if len(t.Bridge) > 0 {
		if r.Bridge, err = x509.ParseCertificate(t.Bridge); err != nil {
			return nil, fmt.Errorf("the bridge of the trust record is not valid: %w", err)
		}
	}
	successors := successorsOf(trusted, t.Successions, cluster)
	for _, root := range r.Roots {
		if (trusted(root) || slices.ContainsFunc(successors, root.Equal)) && signed(root, cluster, s.Message(), s.Signature) {
			r.Signer = root
		}
	}
	if r.Signer == nil {
		return nil, fmt.Errorf("%w: no known root of cluster %s has signed the trust record", ErrUntrusted, cluster)
	}
	return r, r.addIssuers(t.Issuers)
}

// Among returns the argument of Verify that trusts these roots.
func Among(roots []*x509.Certificate) func(*x509.Certificate) bool {
	return func(root *x509.Certificate) bool { return slices.ContainsFunc(roots, root.Equal) }
}

// Supersedes reports whether a root that the record lacks belongs to its cluster, and is not newer than its signer. A
// rotation has dropped such a root.
func (r *Record) Supersedes(root *x509.Certificate) bool {
	return r.lacks(root) && !root.NotBefore.After(r.Signer.NotBefore)
}

// Newer returns those of the roots that the record lacks, that belong to its cluster, and that are newer than its signer.
func (r *Record) Newer(roots []*x509.Certificate) []*x509.Certificate {
	return slices.DeleteFunc(slices.Clone(roots), func(root *x509.Certificate) bool { return !r.lacks(root) || r.Supersedes(root) })
}

func (r *Record) lacks(root *x509.Certificate) bool {
	return root.IsCA && certrules.SignsFor(root) == r.Cluster && !slices.ContainsFunc(r.Roots, root.Equal)
}

// successorsOf follows the successions, which are in the order of the rotations.
func successorsOf(trusted func(*x509.Certificate) bool, all []api.Succession, cluster string) (roots []*x509.Certificate) {
	for _, s := range all {
		pair, err := parseAll([][]byte{s.Old, s.New})
		if err == nil && (trusted(pair[0]) || slices.ContainsFunc(roots, pair[0].Equal)) && signed(pair[0], cluster, s.Message(), s.Signature) {
			roots = append(roots, pair[1])
		}
	}
	return roots
}

// signed reports whether a root of the cluster has signed a message. Other roots in the bundle have no say.
func signed(root *x509.Certificate, cluster string, message, signature []byte) bool {
	return certrules.SignsFor(root) == cluster && root.CheckSignature(x509.ECDSAWithSHA256, message, signature) == nil
}

func (r *Record) addIssuers(der [][]byte) error {
	certs, err := parseAll(der)
	if err != nil {
		return err
	}
	for _, c := range certs {
		root := slices.IndexFunc(r.Roots, func(root *x509.Certificate) bool { return c.CheckSignatureFrom(root) == nil })
		// pki puts the node's id there.
		if node := c.Subject.SerialNumber; root >= 0 && api.CheckNode(node) == nil {
			r.Issuers = append(r.Issuers, Issuer{Node: node, Key: certrules.KeyOf(c), Cert: c, Root: r.Roots[root]})
			continue
		}
		return fmt.Errorf("the trust record is not valid: %q is not a node's issuer under one of its roots", c.Subject.CommonName)
	}
	return nil
}

// Issuer returns the issuer with that key, or nil.
func (r *Record) Issuer(key string) *Issuer {
	if i := slices.IndexFunc(r.Issuers, func(i Issuer) bool { return i.Key == key }); i >= 0 {
		return &r.Issuers[i]
	}
	return nil
}

// IssuerOf returns the issuer of a chain, or nil if the record does not have its certificate.
func (r *Record) IssuerOf(chain []*x509.Certificate) *Issuer {
	if len(chain) != 2 {
		return nil
	}
	if i := r.Issuer(certrules.KeyOf(chain[1])); i != nil && i.Cert.Equal(chain[1]) {
		return i
	}
	return nil
}

// verifyNode checks that a server's chain identifies a node of the cluster. An empty host matches every name.
func (r *Record) verifyNode(chain []*x509.Certificate, host string, now time.Time) error {
	if len(chain) == 0 || api.NodeOf(identityOf(chain[0])) == "" || ClusterOf(identityOf(chain[0])) != r.Cluster {
		return fmt.Errorf("%w: the server is not a node of cluster %s", ErrUntrusted, r.Cluster)
	}
	return r.verifyChain(chain, x509.VerifyOptions{DNSName: host, CurrentTime: now, KeyUsages: []x509.ExtKeyUsage{x509.ExtKeyUsageServerAuth}})
}

func (r *Record) verifyChain(chain []*x509.Certificate, o x509.VerifyOptions) error {
	o.Roots = certrules.Pool(r.Roots...)
	o.Intermediates = certrules.Pool(chain[1:]...)
	paths, err := chain[0].Verify(o)
	if err != nil {
		return err
	}
	barred := func(c *x509.Certificate) bool {
		return slices.Contains(r.revoked, certrules.KeyOf(c)) || (c.IsCA && !certrules.MaySign(c, r.Cluster))
	}
	if slices.ContainsFunc(paths, func(path []*x509.Certificate) bool { return !slices.ContainsFunc(path, barred) }) {
		return nil
	}
	return fmt.Errorf("%w: the certificate or its issuer is revoked, or of another cluster", ErrUntrusted)
}

func parseAll(der [][]byte) ([]*x509.Certificate, error) {
	certs := make([]*x509.Certificate, 0, len(der))
	for _, b := range der {
		c, err := x509.ParseCertificate(b)
		if err != nil {
			return nil, fmt.Errorf("a certificate is not valid: %w", err)
		}
		certs = append(certs, c)
	}
	return certs, nil
}

// identityOf returns the only identity in a certificate, or "".
func identityOf(c *x509.Certificate) string {
	if all := certrules.Identities(c); len(all) == 1 {
		return all[0]
	}
	return ""
}

// decodeChain returns nil if a certificate is not valid.
func decodeChain(text []byte) []*x509.Certificate {
	certs, _ := parseAll(certrules.DecodePEM(text))
	return certs
}
