package pki

import (
	"cmp"
	"crypto"
	"crypto/sha256"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"runtime"
	"slices"
	"sync"
	"sync/atomic"
	"time"
	"weak"

	"tidal/node/kit/clip"
	"tidal/node/kit/fault"
	"tidal/pki/certrules"
)

// Files holds the paths of a process's TLS files.
type Files struct {
	CA   string // trust bundle: the roots, PEM
	Cert string // leaf and intermediates, PEM; a client may have none
	Key  string // the leaf's private key, PEM; a client may have none

	// Dialled is the node's advertised host, which its certificate must cover. Empty skips the check.
	Dialled string

	// Delivered is the folder in which Keypair.Deliver stores files. If it is empty, deliveries are
	// refused.
	Delivered string
}

// Keypair is the certificate, key and trust bundle of one process. It is safe for concurrent use.
//
// The three are validated together and replaced together, so Reload needs no restart of listeners
// or dialers. For example, if an operator has copied a new key but not yet its certificate, Reload
// fails and handshakes go on with the old pair. Once both files are there, the next Reload
// activates them for new handshakes.
type Keypair struct {
	files Files
	// cluster is the cluster to which peers must belong. It is empty for a client without a
	// certificate, which accepts any cluster.
	cluster string
	// node is the node id that our own certificate must have. It is empty for a client.
	node    string
	current atomic.Pointer[material]
	loads   loads
	// held is set by Hold, and is then used instead of the files. The mutex in loads guards it.
	held  *material
	cache certCache // client certificates, shared between connections

	// These are the sets of revoked serial numbers and key fingerprints. Either may be nil.
	revoked, revokedKeys atomic.Pointer[map[string]bool]
}

// material is an immutable set of loaded files.
type material struct {
	files   Files
	sum     [sha256.Size]byte // a hash of the content, to detect changes
	cert    *tls.Certificate  // nil for a client without a certificate
	bridged *tls.Certificate  // cert with its bridges, or nil
	chain   []*x509.Certificate
	roots   *x509.CertPool
	trusted []*x509.Certificate // the certificates in roots
	server  *tls.Config
}

// LoadServer loads a node's files. The certificate must chain to the bundle, be valid at now for
// server and client authentication, and identify this node of this cluster. Errors name the file
// and the reason.
func LoadServer(f Files, cluster, node string, now time.Time) (*Keypair, error) {
	if err := errors.Join(CheckCluster(cluster), checkNode(node)); err != nil {
		return nil, err
	}
	k := &Keypair{files: f, cluster: cluster, node: node}
	if _, err := k.Reload(now); err != nil {
		return nil, err
	}
	return k, nil
}

// LoadClient loads a client's files. Without Cert and Key, the client presents no certificate.
// Otherwise the certificate must chain to the bundle, be valid at now for client authentication and
// carry an identity; the client then accepts only nodes of that identity's cluster. Errors name the
// file and the reason.
func LoadClient(f Files, now time.Time) (*Keypair, error) {
	k := &Keypair{files: f}
	if _, err := k.Reload(now); err != nil {
		return nil, err
	}
	if m := k.current.Load(); m.cert != nil {
		id, err := identityOf(m.cert.Leaf)
		if err != nil {
			return nil, badFile(f.Cert, identityHint(Identity{}), "%w", err)
		}
		k.cluster = id.Cluster
	}
	return k, nil
}

// load validates the files and activates them. On error, the previous files stay in use. sum is the
// hash of the files, taken before they are read. If they change during the load, the next reload
// then sees a different hash and loads them again.
func (k *Keypair) load(now time.Time, sum [sha256.Size]byte) error {
	m, err := k.read(k.files.inEffect(), now)
	if err != nil {
		return err
	}
	m.sum = sum
	m.server = k.serverConfig(m)
	k.current.Store(m)
	return nil
}

// read loads and validates a set of files.
func (k *Keypair) read(f Files, now time.Time) (*material, error) {
	trusted, err := readRoots(f.CA)
	if err != nil {
		return nil, err
	}
	m := &material{files: f, trusted: trusted, roots: certrules.Pool(trusted...)}
	if k.node == "" && f.Cert == "" && f.Key == "" {
		return m, nil
	}
	if m.cert, m.chain, err = loadPair(f, m.roots, now, Identity{Node: k.node}.keyUsages()); err != nil {
		return nil, err
	}
	if err = k.checkIdentity(f, m.cert.Leaf); err != nil {
		return nil, err
	}

	certs, err := ReadCerts(f.Cert)
	if err != nil {
		return nil, err
	}
	m.bridged = withBridges(m.cert, bridgesAbove(m.chain, certs)...)
	return m, checkDialled(f, m.cert.Leaf)
}

func (k *Keypair) checkIdentity(f Files, leaf *x509.Certificate) error {
	if k.cluster == "" {
		return nil // a client's first load; LoadClient checks the identity
	}
	id, err := identityOf(leaf)
	if err != nil {
		return badFile(f.Cert, identityHint(Identity{Cluster: k.cluster, Node: k.node}), "%w", err)
	}
	if id.Cluster != k.cluster || !id.matchesNode(k.node) {
		want := "a client of cluster " + k.cluster
		if k.node != "" {
			want = "node " + k.node + " of cluster " + k.cluster
		}
		return badFile(f.Cert, "take the certificate that was made for it", "the certificate is %s, and %s is wanted", id, want)
	}
	return nil
}

// identityHint returns the remedy for a certificate without an identity. It shows placeholders for
// the unknown parts of want.
func identityHint(want Identity) string {
	want.Cluster = cmp.Or(want.Cluster, "CLUSTER")
	want.Role = "ROLE"
	want.Name = "NAME"
	return "it needs the URI " + want.String() + " among its subject alternative names; tidal certs gen and tidal certs csr add it"
}

func checkDialled(f Files, leaf *x509.Certificate) error {
	if f.Dialled == "" {
		return nil
	}
	cover, err := Covers(leaf, f.Dialled)
	if err != nil {
		return wrapUsage("the node's advertised host", err)
	}
	if !cover.Covers {
		return badFile(f.Cert, "set node.advertise to a name that the certificate covers, or issue a certificate that has "+cover.Name,
			"the certificate is not valid for %s, which this node advertises: %s", cover.Name, cover.Why)
	}
	return nil
}

// Leaf returns the current certificate, or nil for a client without one.
func (k *Keypair) Leaf() *x509.Certificate {
	if c := k.current.Load().cert; c != nil {
		return c.Leaf
	}
	return nil
}

// ServerTLS returns the configuration for a node's listener, with TLS 1.3, HTTP/1.1 and HTTP/2. A
// client need not send a certificate, but one that it sends must be valid and carry an identity of
// this cluster. Routes that require a certificate call PeerNode or ClientRole. If the underlying
// connection implements Shown, it is told which certificate the server has presented.
func (k *Keypair) ServerTLS() *tls.Config {
	c := k.current.Load().server.Clone()
	// ClientCAs cannot change while a configuration is in use, so each handshake fetches the
	// current configuration.
	c.GetConfigForClient = func(hello *tls.ClientHelloInfo) (*tls.Config, error) {
		m := k.current.Load()
		if c, ok := hello.Conn.(Shown); ok && m.cert != nil {
			c.Show(m.cert.Leaf)
		}
		return m.server, nil
	}
	return c
}

func (k *Keypair) serverConfig(m *material) *tls.Config {
	return &tls.Config{
		MinVersion: tls.VersionTLS13,
		// In ALPN, the server's order of preference wins. A node's listener reverses this list for
		// a client that prefers HTTP/2.
		NextProtos: []string{"http/1.1", "h2"},
		ClientAuth: tls.VerifyClientCertIfGiven,
		ClientCAs:  m.roots,
		// Sessions are not resumed, because a client could otherwise resume one after its root has
		// left the trust bundle.
		SessionTicketsDisabled: true,
		GetCertificate: func(*tls.ClientHelloInfo) (*tls.Certificate, error) {
			if m.cert == nil {
				return nil, errors.New("a client's certificate cannot serve")
			}
			return cmp.Or(m.bridged, m.cert), nil
		},
		VerifyConnection: func(cs tls.ConnectionState) error {
			if len(cs.PeerCertificates) == 0 {
				return nil
			}
			if _, err := peerIdentity(&cs, k.cluster); err != nil {
				return err
			}
			k.cache.internAll(&cs)
			return k.Revoked(&cs)
		},
	}
}

// NodeTLS returns the configuration for one connection to a node. The caller or tls.Dial sets
// ServerName, without a trailing dot. The server's certificate must cover that name, and must
// identify the given node of this cluster, or any node if node is "". Call NodeTLS for each
// connection, because the configuration keeps the roots that are current at the call. In TLS 1.3,
// the client finishes its handshake before the server verifies the client's certificate, so only a
// response proves that the server has accepted it.
func (k *Keypair) NodeTLS(node string) *tls.Config {
	return &tls.Config{
		MinVersion: tls.VersionTLS13,
		NextProtos: []string{"http/1.1"},
		RootCAs:    k.current.Load().roots,
		GetClientCertificate: func(*tls.CertificateRequestInfo) (*tls.Certificate, error) {
			if c := k.current.Load().cert; c != nil {
				return c, nil
			}
			return &tls.Certificate{}, nil
		},
		VerifyConnection: func(cs tls.ConnectionState) error { return k.Names(&cs, node) },
	}
}

// Names checks that the peer's verified certificate identifies the given node of the cluster, or
// any node if node is "", and is not revoked.
func (k *Keypair) Names(cs *tls.ConnectionState, node string) error {
	got, err := PeerNode(cs, k.cluster)
	if err != nil {
		return err
	}
	if node != "" && !(Identity{Node: got}).matchesNode(node) {
		return fmt.Errorf("the certificate names node %s, and node %s is wanted", got, node)
	}
	return k.Revoked(cs)
}

// readRoots reads a trust bundle.
func readRoots(path string) ([]*x509.Certificate, error) {
	if path == "" {
		return nil, &Error{
			Code:    fault.Config,
			Message: "no trust bundle is given",
			Hint:    "name the bundle.crt that tidal certs gen made",
		}
	}
	certs, err := ReadCerts(path)
	if err != nil {
		return nil, err
	}
	for i, c := range certs {
		if !c.IsCA {
			return nil, badFile(path, "the trust bundle is bundle.crt, not a node's tls.crt", "certificate %d (%s) is not an authority's", i+1, clip.Input(c.Subject.CommonName))
		}
	}
	return certs, nil
}

// loadPair reads a certificate and its key and orders the chain. The leaf is the certificate that
// matches the key, at any position in the file.
func loadPair(f Files, roots *x509.CertPool, now time.Time, uses []x509.ExtKeyUsage) (*tls.Certificate, []*x509.Certificate, error) {
	if f.Cert == "" || f.Key == "" {
		return nil, nil, &Error{
			Code:    fault.Config,
			Message: "a certificate and a key are given together or not at all",
			Hint:    "name both tls.crt and tls.key",
		}
	}
	key, err := readKey(f.Key)
	if err != nil {
		return nil, nil, err
	}
	certs, err := ReadCerts(f.Cert)
	if err != nil {
		return nil, nil, err
	}
	return makePair(f, key, certs, verifyFor{roots, now, uses})
}

func makePair(f Files, key crypto.Signer, certs []*x509.Certificate, v verifyFor) (*tls.Certificate, []*x509.Certificate, error) {
	leaf := leafOf(certs, key)
	if leaf == nil {
		return nil, nil, badFile(f.Cert, "take tls.crt and tls.key from the same directory", "no certificate in it fits the private key in %s", f.Key)
	}
	chain := ownChainOf(leaf, certs)
	if err := verifyLeaf(f, chain, v); err != nil {
		return nil, nil, err
	}
	pair := &tls.Certificate{PrivateKey: key, Leaf: leaf}
	for _, c := range chain {
		pair.Certificate = append(pair.Certificate, c.Raw)
	}
	return pair, chain, nil
}

func leafOf(certs []*x509.Certificate, key crypto.Signer) *x509.Certificate {
	for _, c := range certs {
		if fits(c, key) {
			return c
		}
	}
	return nil
}

// fits reports whether a certificate matches a private key.
func fits(c *x509.Certificate, key crypto.Signer) bool {
	return sameKey(key.Public(), c.PublicKey)
}

// chainOf returns the leaf followed by its issuers among certs. It omits the root, which the peer
// must already have.
func chainOf(leaf *x509.Certificate, certs []*x509.Certificate) []*x509.Certificate {
	chain := []*x509.Certificate{leaf}
	for len(chain) <= len(certs) {
		last := chain[len(chain)-1]
		next := issuerOf(last, certs)
		if next == nil || next.CheckSignatureFrom(next) == nil {
			break
		}
		chain = append(chain, next)
	}
	return chain
}

func issuerOf(c *x509.Certificate, certs []*x509.Certificate) *x509.Certificate {
	for _, p := range certs {
		if p != c && c.CheckSignatureFrom(p) == nil {
			return p
		}
	}
	return nil
}

// verifyFor holds the roots, the time and the uses for which a chain must be valid.
type verifyFor struct {
	roots *x509.CertPool
	now   time.Time
	uses  []x509.ExtKeyUsage
}

// verifyLeaf tries each use alone, because x509 is content with any one of several.
func verifyLeaf(f Files, chain []*x509.Certificate, v verifyFor) error {
	for _, use := range v.uses {
		options := x509.VerifyOptions{Roots: v.roots, Intermediates: certrules.Pool(chain[1:]...), CurrentTime: v.now, KeyUsages: []x509.ExtKeyUsage{use}}
		if _, err := verify(chain[0], options); err != nil {
			return explainInvalid(err, f, chain, use, v.now)
		}
	}
	return nil
}

// explainInvalid returns the error for a chain that x509 has refused for a use, with its remedy.
func explainInvalid(err error, f Files, chain []*x509.Certificate, use x509.ExtKeyUsage, now time.Time) error {
	fail := func(hint, format string, args ...any) error {
		e := badFile(f.Cert, hint, format, args...)
		e.Err = err
		return e
	}

	var invalid x509.CertificateInvalidError
	var unknown x509.UnknownAuthorityError
	var signer *signerError
	last := chain[len(chain)-1]
	switch {
	case errors.As(err, &unknown):
		return fail("tls.crt holds the certificate and then its intermediate; the bundle holds the root; both must be of the same authority",
			"no root in %s has signed it: it ends at an issuer %q, which is in neither file", f.CA, clip.Input(last.Issuer.CommonName))
	case errors.As(err, &invalid) && invalid.Reason == x509.Expired:
		return fail(dateHint(now, chain), "%s", dateProblem(now, chain))
	case errors.As(err, &invalid) && invalid.Reason == x509.IncompatibleUsage:
		what := "serving (server authentication)"
		if use == x509.ExtKeyUsageClientAuth {
			what = "dialling (client authentication)"
		}
		return fail("a node's certificate needs both server and client authentication, a client's the latter", "the certificate is not made for %s", what)
	case errors.As(err, &signer):
		return fail("take the certificate that the authority of cluster "+signer.ID.Cluster+" signed", "%s", err)
	}
	return fail("", "the certificate is not valid: %s", reason(err))
}

func dateProblem(now time.Time, chain []*x509.Certificate) string {
	for i, c := range chain {
		what := "the certificate"
		if i > 0 {
			what = fmt.Sprintf("its issuer %q", clip.Input(c.Subject.CommonName))
		}
		if now.Before(c.NotBefore) {
			return fmt.Sprintf("%s is not valid before %s, and the clock says %s", what, stamp(c.NotBefore), stamp(now))
		}
		if now.After(c.NotAfter) {
			return fmt.Sprintf("%s expired at %s, and the clock says %s", what, stamp(c.NotAfter), stamp(now))
		}
	}
	return "the root of its chain is not valid at " + stamp(now)
}

func dateHint(now time.Time, chain []*x509.Certificate) string {
	if now.Before(chain[0].NotBefore) {
		return "check this machine's clock"
	}
	if id, err := identityOf(chain[0]); err == nil && !issuedByTidal(chain[0], id.Cluster) {
		return fmt.Sprintf("renew it at its authority, %q", clip.Input(chain[0].Issuer.CommonName))
	}
	return renewalHint(chain[0])
}

// renewalHint returns advice on how to renew a certificate that tidal has issued.
func renewalHint(c *x509.Certificate) string {
	id, _ := identityOf(c) // The error is ignored, because a CA certificate has no identity.
	switch automatic := slices.Contains(c.Issuer.OrganizationalUnit, nodeIssuerUnit); {
	case automatic && id.Node != "":
		return "the node renews it by itself, and its log says why it has not"
	case automatic:
		return "it is automatic: tidal certs enrol --dir DIR renews it"
	case c.IsCA && c.CheckSignatureFrom(c) == nil:
		return "tidal certs rotate replaces the root"
	}
	return renewHint
}

func stamp(t time.Time) string { return t.UTC().Format(time.RFC3339) }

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
		cached, _ := have.(weak.Pointer[x509.Certificate]) // The map has no other values.
		if there := cached.Value(); there != nil {
			return there
		}
		s.certs.CompareAndDelete(key, have)
	}
}
