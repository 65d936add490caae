package delivery

import (
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"slices"
	"time"

	"tidal/node/kit/fault"
	"tidal/node/kit/files"
	"tidal/pki"
	"tidal/pki/certrules"
	"tidal/roll/certs/authority"
	"tidal/roll/contexts"
	"tidal/roll/recipe"
)

// maxFile is the size limit of a file in the folder, in bytes.
const maxFile = 4 << 20

// folder is the operator's folder of certificates, as it was at one moment. It has either an authority
// of tidal's, or the certificates that tls.sign has issued and that await their delivery.
type folder struct {
	dir    string
	client []tls.Certificate // It has the recipe's client certificate, if there is one.

	// The remaining fields are set only with an authority of tidal's.

	root     *x509.Certificate // Its authority signs new certificates.
	bundle   []*x509.Certificate
	progress Progress
	// postponesDrop is set in the phase drop while a file still has a certificate of the former authority.
	postponesDrop bool
}

func readFolder(dir string, config *recipe.Config, client pki.Files) (*folder, error) {
	clientTLS, err := contexts.ClientTLS(client)
	if err != nil {
		return nil, err
	}
	f := &folder{dir: dir, client: clientTLS.Certificates}
	if dir == "" || config.HasSigner() {
		return f, nil
	}

	if f.root, err = pki.ReadCert(authority.RootFile(dir)); err != nil {
		return nil, err
	}
	if f.bundle, err = readCertificates(authority.BundleFile(dir)); err != nil {
		return nil, err
	}
	f.progress, err = ReadProgress(dir)
	return f, err
}

func (s *System) readFolder() (*folder, error) { return readFolder(s.Dir, s.Cluster.Config, s.Client) }

func (f *folder) hasAuthority() bool { return f.root != nil }

// hasExpiredClient reports whether the recipe's own certificate has expired, so that the nodes may answer no query.
func (f *folder) hasExpiredClient() bool {
	return len(f.client) > 0 && time.Now().After(f.client[0].Leaf.NotAfter)
}

// certificateNameOf returns the name below nodes/ of a node's certificate, which all nodes may share.
func (f *folder) certificateNameOf(id string) string {
	_, ownErr := os.Stat(pki.NodeFiles(f.dir, id).Cert)
	_, sharedErr := os.Stat(pki.NodeFiles(f.dir, pki.Shared).Cert)
	if ownErr != nil && sharedErr == nil {
		return pki.Shared
	}
	return id
}

func (f *folder) filesOf(h holder) pki.Files {
	if h.IsClient() {
		return pki.ClientFiles(f.dir, h.Name)
	}
	return pki.NodeFiles(f.dir, f.certificateNameOf(h.Node))
}

// wantedFiles holds the files that a holder should have. It keeps each of those that are nil.
type wantedFiles struct {
	bundle []*x509.Certificate
	chain  []*x509.Certificate
	key    []byte
}

func (w wantedFiles) keyPair() (tls.Certificate, error) {
	return tls.X509KeyPair(certrules.EncodePEM(w.chain...), w.key)
}

// wantedBy returns the files that a holder should have in the present phase.
func (f *folder) wantedBy(found *inspection) (wantedFiles, error) {
	if !f.hasAuthority() {
		return f.stagedFor(found)
	}
	if f.progress.KeepsCertificates() {
		return wantedFiles{bundle: f.bundle}, nil
	}

	want, err := f.issuedTo(found.holder)
	if !f.postponesDrop {
		want.bundle = f.bundle
	}
	return want, err
}

// issuedTo returns a holder's certificate and key, unless clients would refuse them.
func (f *folder) issuedTo(h holder) (wantedFiles, error) {
	paths := f.filesOf(h)
	chain, err := readCertificates(paths.Cert)
	if err != nil {
		return wantedFiles{}, refusef(f.issueCommand(h), "%s has no certificate: %v", h, err)
	}
	if time.Now().After(chain[0].NotAfter) {
		return wantedFiles{}, refusef(renewCommand(h.cluster), "%s has expired", paths.Cert)
	}
	for _, address := range h.Served {
		if err = verifyServer(chain, certrules.Pool(f.bundle...), address.Hostname()); err != nil {
			hint := "make a certificate with all names of the node: " + f.issueCommand(h) + " --overwrite"
			return wantedFiles{}, refusef(hint, "clients of %s would refuse %s: %v", address.Host, paths.Cert, err)
		}
	}

	key, err := files.ReadLimited(paths.Key, maxFile)
	if errors.Is(err, fs.ErrNotExist) {
		return wantedFiles{chain: chain}, nil
	}
	issued := wantedFiles{chain: chain, key: key}
	if err == nil {
		_, err = issued.keyPair()
	}
	if err != nil {
		return wantedFiles{}, fault.WithCode(fault.Config, fmt.Errorf("%s: %w", paths.Key, err))
	}
	return issued, nil
}

func (f *folder) issueCommand(h holder) string {
	if h.IsClient() {
		return command("tidal", "certs", "issue", "client", h.Name+"=writer", "--dir", f.dir)
	}
	return command("tidal", "certs", "gen", "--dir", f.dir, "--cluster", certrules.SignsFor(f.root), "--node", h.Node+"="+h.Served[0].Hostname())
}

func renewCommand(cluster *recipe.Cluster) string {
	return command("tidal", "certs", "renew", "--cluster", cluster.Config.Name)
}

func restartCommand(cluster *recipe.Cluster) string {
	return command("tidal", "roll", "--cluster", cluster.Config.Name)
}

// equalsBundle reports whether each of the bundles has exactly the folder's authorities.
func (f *folder) equalsBundle(bundles [][]*x509.Certificate) bool {
	return !slices.ContainsFunc(bundles, func(bundle []*x509.Certificate) bool { return !isSameSet(bundle, f.bundle) })
}

// isForeign reports whether a chain comes from another authority than the folder's present one.
func (f *folder) isForeign(chain []*x509.Certificate) bool { return !comesFrom(chain, f.root) }

func refusef(hint, format string, args ...any) error {
	return fault.WithHint(fault.WithCode(fault.Refused, fmt.Errorf(format, args...)), hint)
}
