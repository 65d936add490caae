package pki

import (
	"context"
	"crypto"
	"crypto/rand"
	"crypto/sha256"
	"crypto/x509"
	"crypto/x509/pkix"
	"fmt"
	"math/big"
	"net"
	"net/url"
	"slices"
	"time"

	"tidal/node/kit/clip"
	"tidal/pki/certrules"
)

// nodeIssuerUnit is the organizational unit that marks the certificate of a NodeIssuer. The root's
// signature covers this mark, so a node cannot remove it.
const nodeIssuerUnit = "node issuer"

// checkNodeIssuer returns an error if ca is a node's issuer and id is an admin or the identity that
// all nodes share. Only the operator may grant those identities. Without this check, whoever steals
// one node's disk could become an admin and upload a binary to every node.
func checkNodeIssuer(id Identity, ca *x509.Certificate) error {
	needsOperator := id.Role == "admin" || id.Node == AnyNode
	if needsOperator && slices.Contains(ca.Subject.OrganizationalUnit, nodeIssuerUnit) {
		return fmt.Errorf("the certificate is %s, which the issuer of node %s may not sign", id, clip.Input(ca.Subject.SerialNumber))
	}
	return nil
}

// RootKey is a root certificate and its private key, loaded from a certificate directory.
type RootKey struct {
	dir string
	ca  authority
}

// OpenRoot loads the root with the given fingerprint from a directory. During a rotation, that may
// be the old or the new root. An empty fingerprint selects the active one.
func OpenRoot(dir, fingerprint string) (*RootKey, error) {
	if _, err := clusterOf(dir, ""); err != nil {
		return nil, err
	}
	r := &run{dir: directory{path: dir}}
	for _, folder := range []string{caDir, nextDir, oldDir} {
		root, key, err := r.caCert(folder+"/root.crt", folder+"/root.key")
		switch {
		case err != nil:
			return nil, err
		case root == nil || (fingerprint != "" && Fingerprint(root) != fingerprint):
			continue
		case key == nil:
			return nil, badFile(r.dir.join(folder+"/root.key"), "put it back for this run", "is missing, and it signs the trust record")
		}
		return &RootKey{dir: dir, ca: authority{root: root, rootKey: key}}, nil
	}
	return nil, refusal("name the directory of this cluster's authority", "%s does not have the root %.16s", dir, fingerprint)
}

// Certificate returns the root's certificate.
func (k *RootKey) Certificate() *x509.Certificate { return k.ca.root }

// Sign returns the root's signature of a message, with SHA-256.
func (k *RootKey) Sign(message []byte) ([]byte, error) {
	sum := sha256.Sum256(message)
	return k.ca.rootKey.Sign(rand.Reader, sum[:], crypto.SHA256)
}

// CertifyIssuer signs a CA certificate for a node's issuer key, which is given in DER. The
// certificate expires with the root. Its subject's serial number attribute holds the node's id.
func (k *RootKey) CertifyIssuer(ctx context.Context, node string, publicKey []byte, now time.Time) (*x509.Certificate, error) {
	root := k.ca.root
	cluster := certrules.SignsFor(k.ca.root)
	pub, err := x509.ParsePKIXPublicKey(publicKey)
	if err != nil {
		return nil, fmt.Errorf("the issuer key of node %s: %w", node, err)
	}
	if _, err = clampExpiry(root, now, minLife); err != nil {
		return nil, err
	}

	name := fmt.Sprintf("tidal %s issuing %.8s", cluster, certrules.Fingerprint(publicKey))
	c, err := sign(ctx, &x509.Certificate{
		Subject: pkix.Name{
			CommonName:         name,
			OrganizationalUnit: []string{nodeIssuerUnit},
			SerialNumber:       node,
		},
		PublicKey:             pub,
		NotBefore:             root.NotBefore,
		NotAfter:              root.NotAfter,
		URIs:                  []*url.URL{signerID(cluster)},
		IsCA:                  true,
		BasicConstraintsValid: true,
		MaxPathLenZero:        true,
		KeyUsage:              x509.KeyUsageCertSign,
	}, root, k.ca.rootKey)
	if err != nil {
		return nil, err
	}

	r := newRun(ctx, directory{path: k.dir}, Plan{Cluster: cluster}, now)
	r.signed = append(r.signed, c)
	_, err = r.work()
	return c, err
}

// CertifySuccessor cross-signs next, the root that replaces k. If a server adds the resulting
// certificate to its chain, clients that trust only the old root also accept certificates under the
// new root. The cross-signed certificate expires with the old root.
func (k *RootKey) CertifySuccessor(ctx context.Context, next *x509.Certificate) (*x509.Certificate, error) {
	return k.ca.certifySuccessor(ctx, next, k.ca.root.NotAfter)
}

// NodeIssuer is the intermediate CA with which a node signs automatic certificates.
type NodeIssuer struct {
	Root, Cert *x509.Certificate
	Key        crypto.Signer
}

// Issue signs a certificate for a public key in DER. Its serial number ends with the first 16 hex
// digits of the key's fingerprint, so that a revoked serial number identifies the key.
func (i NodeIssuer) Issue(ctx context.Context, id Identity, names []string, publicKey []byte, life time.Duration, now time.Time) (*x509.Certificate, error) {
	pub, err := x509.ParsePKIXPublicKey(publicKey)
	if err != nil {
		return nil, err
	}
	l := leaf{id: id, life: life}
	if l.names, err = parseNames(names); err != nil {
		return nil, err
	}
	random := make([]byte, 8)
	sum := sha256.Sum256(publicKey)
	_, _ = rand.Read(random) // never fails
	l.serial = new(big.Int).SetBytes(append(random, sum[:8]...))
	a := authority{root: i.Root, inter: i.Cert, interKey: i.Key}
	return a.issue(ctx, l, pub, now.UTC().Truncate(time.Second))
}

// NodeNames normalizes the names for a node's certificate, and adds localhost, 127.0.0.1 and ::1.
// It fails if the root's name constraints do not permit one of them.
func NodeNames(root *x509.Certificate, names []string) ([]string, error) {
	parsed, err := parseNames(append(slices.Clone(names), "localhost", "127.0.0.1", "::1"))
	if err != nil {
		return nil, err
	}
	out := make([]string, 0, len(parsed))
	for _, n := range parsed {
		if !permits(root, n) {
			return nil, refusal("use a name within those limits, or widen the authority: "+widenHint, "%s", outsideConstraints(root, parsed))
		}
		out = append(out, n.String())
	}
	return out, nil
}

func permits(root *x509.Certificate, n Name) bool {
	if n.DNS != "" {
		return len(root.PermittedDNSDomains) == 0 || slices.ContainsFunc(root.PermittedDNSDomains, func(d string) bool { return inDomain(n.DNS, d) })
	}
	return len(root.PermittedIPRanges) == 0 || slices.ContainsFunc(root.PermittedIPRanges, func(r *net.IPNet) bool { return r.Contains(n.IP.AsSlice()) })
}
