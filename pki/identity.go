package pki

import (
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"net/url"
	"slices"
	"strings"

	"tidal/node/kit/clip"
	"tidal/pki/certrules"
)

// Identity is the subject of a certificate: a node of a cluster, or a client with a role in it.
type Identity struct {
	Cluster string
	Node    string // the node's id, or AnyNode; "" for a client
	Role    string // admin, writer or reader; "" for a node
	Name    string // the client's name; "" for a node
}

// AnyNode is the Node of a shared certificate, which is valid for every node of its cluster.
const AnyNode = "*"

// Maximum lengths of the parts of an identity, in bytes.
const (
	maxCluster = 32
	maxNode    = 63
	maxClient  = 64
)

// Roles returns the roles that a client's certificate can carry.
func Roles() []string { return []string{"reader", "writer", "admin"} }

// CheckCluster returns an error unless name can be a cluster's name in
// certificates: [a-z0-9][a-z0-9-]{0,31}, not ending in a hyphen.
func CheckCluster(name string) error {
	if wordOK(name, maxCluster, "-") && !strings.HasSuffix(name, "-") {
		return nil
	}
	return usage("use lower-case letters, digits and hyphens, as in prod-1",
		"cluster name %q is not of the form [a-z0-9][a-z0-9-]{0,%d} without a hyphen at its end", clip.Input(name), maxCluster-1)
}

func checkNode(id string) error {
	if wordOK(id, maxNode, "-") {
		return nil
	}
	return usage("use lower-case letters, digits and hyphens, as in node-1",
		"node id %q is not of the form [a-z0-9][a-z0-9-]{0,%d}", clip.Input(id), maxNode-1)
}

func checkClient(name, role string) error {
	if !wordOK(name, maxClient, "-._") {
		return usage("use lower-case letters, digits, dots, hyphens and underscores, as in billing-api",
			"client name %q is not of the form [a-z0-9][a-z0-9._-]{0,%d}", clip.Input(name), maxClient-1)
	}
	if !slices.Contains(Roles(), role) {
		return usage("the roles are "+strings.Join(Roles(), ", "), "client %s: there is no role %q", name, clip.Input(role))
	}
	return nil
}

func (i Identity) check() error {
	if err := CheckCluster(i.Cluster); err != nil {
		return err
	}
	switch i.Node {
	case "":
	case AnyNode:
		return nil
	default:
		return checkNode(i.Node)
	}
	return checkClient(i.Name, i.Role)
}

// String returns the URI.
func (i Identity) String() string {
	if i.Node != "" {
		return "spiffe://" + i.Cluster + "/node/" + i.Node
	}
	return "spiffe://" + i.Cluster + "/role/" + i.Role + "/" + i.Name
}

func (i Identity) uri() *url.URL {
	path := strings.TrimPrefix(i.String(), "spiffe://"+i.Cluster)
	return &url.URL{Scheme: "spiffe", Host: i.Cluster, Path: path, RawPath: path} // RawPath keeps the * of AnyNode unescaped
}

// keyUsages returns the extended key usages that a certificate with this identity needs.
func (i Identity) keyUsages() []x509.ExtKeyUsage {
	if i.Node != "" { // a node serves, and dials other nodes
		return []x509.ExtKeyUsage{x509.ExtKeyUsageServerAuth, x509.ExtKeyUsageClientAuth}
	}
	return []x509.ExtKeyUsage{x509.ExtKeyUsageClientAuth}
}

// matchesNode reports whether the identity is valid for the given node id.
func (i Identity) matchesNode(node string) bool {
	return i.Node == node || (i.Node == AnyNode && node != "")
}

// ParseIdentity parses an identity in exactly the form that Identity.String returns. It rejects a
// port, a query, percent-encoding, upper case and a trailing slash.
func ParseIdentity(s string) (Identity, error) {
	var id Identity
	rest, ok := strings.CutPrefix(s, "spiffe://")
	parts := strings.Split(rest, "/")
	switch {
	case ok && len(parts) == 3 && parts[1] == "node" && parts[2] != "":
		id = Identity{Cluster: parts[0], Node: parts[2]}
	case ok && len(parts) == 4 && parts[1] == "role":
		id = Identity{Cluster: parts[0], Role: parts[2], Name: parts[3]}
	default:
		return Identity{}, fmt.Errorf("identity %q is not of the form spiffe://CLUSTER/node/ID or spiffe://CLUSTER/role/ROLE/NAME", clip.Input(s))
	}
	if err := id.check(); err != nil {
		return Identity{}, fmt.Errorf("identity %q: %w", clip.Input(s), err)
	}
	return id, nil
}

// identityOf returns a certificate's identity. It fails unless the certificate has exactly one.
func identityOf(c *x509.Certificate) (Identity, error) {
	found := certrules.Identities(c)
	switch len(found) {
	case 0:
		return Identity{}, fmt.Errorf("the certificate of %q %w (a URI spiffe://CLUSTER/…)", clip.Input(c.Subject.CommonName), ErrNoIdentity)
	case 1:
		return ParseIdentity(found[0])
	}
	return Identity{}, fmt.Errorf("the certificate of %q names %d identities, and may name one: %s",
		clip.Input(c.Subject.CommonName), len(found), clip.Input(strings.Join(found, ", ")))
}

// peerIdentity returns the identity of a connection's peer, using only verified chains. If cluster
// is not empty, the peer must belong to that cluster.
func peerIdentity(cs *tls.ConnectionState, cluster string) (Identity, error) {
	if cs == nil || len(cs.VerifiedChains) == 0 || len(cs.VerifiedChains[0]) == 0 {
		return Identity{}, ErrNoCertificate
	}
	id, err := identityOf(cs.VerifiedChains[0][0])
	if err != nil {
		return Identity{}, err
	}
	if cluster != "" && id.Cluster != cluster {
		return Identity{}, fmt.Errorf("the certificate is %s, of cluster %s, and this is cluster %s", id, id.Cluster, cluster)
	}
	for _, chain := range cs.VerifiedChains { // one valid chain is enough
		if err = checkSigners(id, chain); err == nil {
			return id, nil
		}
	}
	return Identity{}, err
}

// PeerNode returns the node id in the peer's verified certificate, or AnyNode. It returns
// ErrNoCertificate without such a certificate, and a descriptive error for a client certificate,
// another cluster or a missing identity.
func PeerNode(cs *tls.ConnectionState, cluster string) (string, error) {
	id, err := peerIdentity(cs, cluster)
	if err != nil {
		return "", err
	}
	if id.Node == "" {
		return "", fmt.Errorf("the certificate is %s, a client's, and a node's is needed", id)
	}
	return id.Node, nil
}

// ClientRole returns the name and role (admin, writer or reader) in the peer's verified
// certificate. It returns ErrNoCertificate without such a certificate, and a descriptive error for
// a node certificate, another cluster or a missing identity.
func ClientRole(cs *tls.ConnectionState, cluster string) (name, role string, err error) {
	id, err := peerIdentity(cs, cluster)
	if err != nil {
		return "", "", err
	}
	if id.Role == "" {
		return "", "", fmt.Errorf("the certificate is %s, a node's, and a client's is needed", id)
	}
	return id.Name, id.Role, nil
}

// wordOK reports whether s consists of 1 to limit lower-case letters and digits. After the first
// byte, the bytes in more are allowed too.
func wordOK(s string, limit int, more string) bool {
	if s == "" || len(s) > limit {
		return false
	}
	for i := range len(s) {
		c := s[i]
		switch {
		case c >= 'a' && c <= 'z', c >= '0' && c <= '9':
		case i > 0 && strings.IndexByte(more, c) >= 0:
		default:
			return false
		}
	}
	return true
}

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

// Foreign returns the reason why this cluster would reject the leaf certificate in a file: it
// belongs to another cluster, or does not chain to the trust bundle. Otherwise it returns "".
// Validity dates are ignored.
func (k *Keypair) Foreign(path string) (string, error) {
	certs, err := ReadCerts(path)
	if err != nil {
		return "", err
	}
	c := firstLeaf(certs)

	id, idErr := identityOf(c)
	if idErr == nil && k.cluster != "" && id.Cluster != k.cluster {
		return fmt.Sprintf("the certificate is %s, of cluster %s, and this is cluster %s", id, id.Cluster, k.cluster), nil
	}

	roots := k.Roots()
	known := slices.Concat(certs, k.Chain())
	chain := []*x509.Certificate{c}
	for !slices.ContainsFunc(roots, c.Equal) {
		next := issuerOf(c, roots)
		if next == nil {
			next = issuerOf(c, known)
		}
		if next == nil || len(chain) > len(known) {
			return "no authority in this cluster's trust bundle signed the certificate", nil
		}
		c = next
		chain = append(chain, next)
	}

	if idErr == nil {
		if wrong, ok := errors.AsType[*signerError](checkSigners(id, chain)); ok {
			return wrong.Error(), nil
		}
	}
	return "", nil
}
