package registry

import (
	"context"
	"crypto"
	"crypto/x509"
	"errors"
	"fmt"
	"io/fs"
	"path/filepath"
	"time"

	"tidal/node/internal/certs/renew"
	"tidal/node/unstable/certrules"
	"tidal/pki"
)

// Setup locates the certificates of a node.
type Setup struct {
	Node, Cluster string
	Files         pki.Files // from the configuration; without a Cert the node has only its folder
	Folder        renew.Options
	Seeds         []string      // addresses of other nodes, from the configuration
	IssuerClock   time.Duration // a fault for tests: the error of the clock that dates certificates
}

func (s *Setup) identity() pki.Identity { return pki.Identity{Cluster: s.Cluster, Node: s.Node} }

func (s *Setup) folderFiles() pki.Files {
	in := func(name string) string { return filepath.Join(s.Folder.Dir, name) }
	return pki.Files{CA: in(certrules.BundleFile), Cert: in(certrules.CertFile), Key: in(certrules.KeyFile), Dialled: s.Folder.Host}
}

func (s *Setup) load(f pki.Files) (*pki.Keypair, error) {
	return pki.LoadServer(f, s.Cluster, s.Node, time.Now())
}

// Load returns the certificates with which the node starts. It first renews an automatic one that is not valid. If
// that fails it tries the configured files, which lets an operator repair a cluster that has no issuer left.
func (s *Setup) Load(ctx context.Context) (*pki.Keypair, error) {
	return s.loadAfter(func(h *renew.Holder) error {
		issuer, err := s.readIssuer()
		names := []string{s.Folder.Host} // if the former certificate is lost
		if chain := h.Chain(); chain != nil {
			names = namesOf(chain[0])
		}
		return errors.Join(h.Renew(ctx, s.sources(ctx, h, issuer, names)), err)
	})
}

// Check is Load without changes and without the network. It accepts a certificate that only needs renewing.
func (s *Setup) Check() error {
	renewable := false
	_, err := s.loadAfter(func(h *renew.Holder) error {
		renewable = h.Chain() == nil || s.Folder.Host == "" || h.Chain()[0].VerifyHostname(s.Folder.Host) == nil
		return nil
	})
	if renewable {
		return nil
	}
	return err
}

func (s *Setup) loadAfter(renewal func(*renew.Holder) error) (*pki.Keypair, error) {
	tokenHint := fmt.Sprintf("run `tidal certs token node %s=HOST`, and `tidal join` on this machine", s.Node)
	if !renew.Enrolled(s.Folder.Dir) {
		if s.Files.Cert == "" {
			return nil, &pki.Error{Kind: pki.KindFiles, Message: s.Folder.Dir + " has no certificate that this user can read", Hint: tokenHint}
		}
		return s.load(s.Files)
	}
	keys, err := s.load(s.folderFiles())
	if err == nil {
		return keys, nil
	}
	h, renewErr := s.open()
	if renewErr == nil {
		renewErr = renewal(h)
	}
	if keys, err = s.load(s.folderFiles()); err == nil {
		return keys, nil
	}
	if configured, filesErr := s.load(s.Files); filesErr == nil {
		return configured, nil
	}
	failure := &pki.Error{Kind: pki.KindFiles, Message: err.Error(), Err: err, Hint: "for a new key or other names, " + tokenHint}
	if renewErr != nil {
		failure.Message += "; it cannot be renewed: " + renewErr.Error()
	}
	if errors.Is(renewErr, renew.ErrNoAnswer) {
		failure.Hint = "start a node that is an issuer"
	}
	return nil, failure
}

// open opens the node's folder, and refuses that of another identity.
func (s *Setup) open() (*renew.Holder, error) {
	h, err := renew.Open(s.Folder)
	if err == nil && h.Identity() != s.identity().String() {
		return nil, fmt.Errorf("%s is the folder of %s", s.Folder.Dir, h.Identity())
	}
	return h, err
}

// issuerKey is the key with which a node signs.
type issuerKey struct {
	signer      crypto.Signer
	public      []byte // DER
	fingerprint string
}

func newIssuerKey(signer crypto.Signer) (*issuerKey, error) {
	public, err := x509.MarshalPKIXPublicKey(signer.Public())
	if err != nil {
		return nil, err
	}
	return &issuerKey{signer, public, pki.KeyFingerprint(public)}, nil
}

// readIssuer returns the node's issuer key, or nil if it has none.
func (s *Setup) readIssuer() (*issuerKey, error) {
	signer, err := renew.ReadKey(filepath.Join(s.Folder.Dir, renew.IssuerFile))
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	}
	if err != nil {
		return nil, err
	}
	return newIssuerKey(signer)
}

// sources returns what a renewal can use before the metadata is open. key may be nil; it signs for the names.
func (s *Setup) sources(ctx context.Context, h *renew.Holder, key *issuerKey, names []string) renew.Sources {
	from := renew.Sources{Endpoints: s.Seeds}
	if key != nil {
		from.Issuer = key.fingerprint
		from.Sign = func(r *renew.Record, own *renew.Issuer) ([]*x509.Certificate, error) {
			return s.sign(ctx, key, own, order{s.identity(), names, h.PublicKey(), r.Life})
		}
	}
	return from
}

// order is a certificate to sign.
type order struct {
	identity pki.Identity
	names    []string
	public   []byte
	life     time.Duration
}

func (s *Setup) sign(ctx context.Context, key *issuerKey, own *renew.Issuer, o order) ([]*x509.Certificate, error) {
	issuer := pki.NodeIssuer{Root: own.Root, Cert: own.Cert, Key: key.signer}
	leaf, err := issuer.Issue(ctx, o.identity, o.names, o.public, o.life, s.Folder.Now().Add(s.IssuerClock))
	if err != nil {
		return nil, err
	}
	return []*x509.Certificate{leaf, own.Cert}, nil
}

func namesOf(c *x509.Certificate) []string {
	names := append([]string(nil), c.DNSNames...)
	for _, ip := range c.IPAddresses {
		names = append(names, ip.String())
	}
	return names
}
