package registry

import (
	"cmp"
	"context"
	"crypto"
	"crypto/x509"
	"errors"
	"fmt"
	"io/fs"
	"path/filepath"
	"slices"
	"time"

	"tidal/node/internal/certs/renew"
	"tidal/node/kit/fault"
	"tidal/pki"
	"tidal/pki/certrules"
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

// Load returns the certificates with which the node starts. It first renews an automatic one that is not valid, or not
// for the node's host. If that fails it tries the configured files, which lets an operator repair a cluster that has no
// issuer left.
func (s *Setup) Load(ctx context.Context) (*pki.Keypair, error) {
	return s.loadAfter(func(h *renew.Holder) error {
		issuer, err := s.readIssuer()
		var names []string // nil if the former certificate is lost
		if chain := h.Chain(); chain != nil {
			names = certrules.NamesOf(chain[0])
		}
		from := s.sources(ctx, issuer, s.withHost(names))
		// The node may have stopped after it had enrolled its next key.
		if h.HasNextKey() && h.Rekey(ctx, renew.Sources{Endpoints: from.Endpoints, Added: from.Added}) == nil {
			return nil
		}
		return errors.Join(h.Renew(ctx, from), err)
	})
}

// Check is Load without changes and without the network. It accepts a certificate that only needs renewing.
func (s *Setup) Check() error {
	renewable := false
	_, err := s.loadAfter(func(h *renew.Holder) error {
		if s.Folder.Host == "" {
			renewable = true
			return nil
		}
		_, err := pki.NodeNames(h.Record().Signer, []string{s.Folder.Host})
		renewable = err == nil
		return err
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
			return nil, &pki.Error{Code: fault.Config, Message: s.Folder.Dir + " has no certificate that this user can read", Hint: tokenHint}
		}
		return s.load(s.Files)
	}
	h, renewErr := s.open()
	keys, err := s.loadFolder(h)
	if err != nil && h != nil {
		renewErr = renewal(h)
		keys, err = s.loadFolder(h)
	}
	if err == nil {
		return keys, nil
	}
	// The configured files may be from before a rotation, whose old root must stay out.
	configured, filesErr := s.load(s.Files)
	if filesErr == nil && (h == nil || !slices.ContainsFunc(configured.Roots(), h.Record().Supersedes)) {
		return configured, nil
	}
	failure := &pki.Error{Code: fault.Config, Message: err.Error(), Err: err, Hint: "for a new key, " + tokenHint}
	if renewErr != nil {
		failure.Message += "; it cannot be renewed: " + renewErr.Error()
	}
	if refused, ok := errors.AsType[*pki.Error](renewErr); ok && refused.Code == fault.Refused {
		failure.Hint = refused.Hint
	} else if errors.Is(renewErr, renew.ErrNoAnswer) {
		failure.Hint = "start a node that is an issuer; if the addresses have changed, correct cluster.members or cluster.join"
	}
	return nil, failure
}

// loadFolder returns the automatic certificate. h is nil if the folder's state cannot be read.
func (s *Setup) loadFolder(h *renew.Holder) (*pki.Keypair, error) {
	if h == nil || h.Chain() == nil {
		return s.load(s.folderFiles())
	}
	return pki.HoldServer(s.held(h, s.addedRoots()), s.Cluster, s.Node, time.Now())
}

// held returns what the node presents and trusts.
func (s *Setup) held(h *renew.Holder, added []*x509.Certificate) pki.Held {
	r := h.Record()
	chain := h.Chain()
	held := pki.Held{Files: s.folderFiles(), Roots: slices.Concat(r.Roots, r.Newer(added)), Chain: chain}
	// A connection ends with the first certificate of its chain, so the bridge must outlast the node's own.
	if r.Bridge != nil && r.Bridge.NotAfter.After(chain[0].NotAfter) && chain[len(chain)-1].CheckSignatureFrom(r.Bridge) == nil {
		held.Bridge = r.Bridge
	}
	return held
}

// addedRoots returns the roots in the file to which an operator can add one. Only those that are newer than the trust
// record count.
func (s *Setup) addedRoots() []*x509.Certificate {
	roots, _ := pki.ReadCerts(cmp.Or(s.Files.CA, filepath.Join(s.Folder.Dir, certrules.AddedFile))) // most nodes have none
	return roots
}

// withHost returns names that cover the node's host.
func (s *Setup) withHost(names []string) []string {
	host, err := pki.ParseName(s.Folder.Host)
	if err != nil || renew.Covers(names, s.Folder.Host) {
		return names
	}
	return append(slices.Clone(names), host.String())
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
	return &issuerKey{signer, public, certrules.Fingerprint(public)}, nil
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
func (s *Setup) sources(ctx context.Context, key *issuerKey, names []string) renew.Sources {
	from := renew.Sources{Endpoints: s.Seeds, Added: s.addedRoots()}
	if key != nil {
		from.Issuer = key.fingerprint
		from.Sign = func(r *renew.Record, own *renew.Issuer, public []byte) ([]*x509.Certificate, error) {
			return s.sign(ctx, key, own, order{s.identity(), names, public, r.Life})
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
