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

	"tidal/cmd/tidal/internal/authority"
	"tidal/cmd/tidal/internal/recipe"
	"tidal/cmd/tidal/internal/shell"
	"tidal/node/limited"
	"tidal/node/unstable/certrules"
	"tidal/pki"
)

// maxFile is the size limit of a file in the folder, in bytes.
const maxFile = 4 << 20

// folder is the operator's folder of certificates, as it was at one moment.
type folder struct {
	dir      string
	root     *x509.Certificate // Its authority signs new certificates.
	bundle   []*x509.Certificate
	progress Progress
	client   []tls.Certificate // It has the recipe's client certificate, if there is one.
}

func readFolder(dir string, client pki.Files) (*folder, error) {
	root, err := pki.ReadCert(authority.RootFile(dir))
	if err != nil {
		return nil, err
	}
	bundle, err := readCertificates(authority.BundleFile(dir))
	if err != nil {
		return nil, err
	}
	config, err := recipe.ClientTLS(client)
	if err != nil {
		return nil, err
	}
	progress, err := ReadProgress(dir)
	return &folder{dir: dir, root: root, bundle: bundle, progress: progress, client: config.Certificates}, err
}

// holderOf returns the name below nodes/ of a node's certificate, which all nodes may share.
func (f *folder) holderOf(id string) string {
	_, ownErr := os.Stat(pki.NodeFiles(f.dir, id).Cert)
	_, sharedErr := os.Stat(pki.NodeFiles(f.dir, pki.Shared).Cert)
	if ownErr != nil && sharedErr == nil {
		return pki.Shared
	}
	return id
}

// wantedFiles holds the files that a node should have.
type wantedFiles struct {
	bundle []*x509.Certificate
	chain  []*x509.Certificate // It is nil if the node keeps its certificate.
	key    []byte              // It is nil if the node keeps its key.
}

// wantedBy returns the files that a node should have in the present phase.
func (f *folder) wantedBy(n node) (wantedFiles, error) {
	if f.progress.KeepsCertificates() {
		return wantedFiles{bundle: f.bundle}, nil
	}
	return f.issuedTo(n)
}

// issuedTo returns a node's files, unless its clients would refuse them.
func (f *folder) issuedTo(n node) (wantedFiles, error) {
	paths := pki.NodeFiles(f.dir, f.holderOf(n.Node))
	issue := command("tidal", "certs", "gen", "--dir", f.dir, "--cluster", certrules.SignsFor(f.root), "--node", n.Node+"="+n.Served[0].Hostname())
	chain, err := readCertificates(paths.Cert)
	if err != nil {
		return wantedFiles{}, refusef(issue, "node %s has no certificate: %v", n.Node, err)
	}
	if time.Now().After(chain[0].NotAfter) {
		return wantedFiles{}, refusef(command("tidal", "certs", "renew", "--cluster", n.cluster.Config.Name), "%s has expired", paths.Cert)
	}
	for _, address := range n.Served {
		if err = verifyServer(chain, certrules.Pool(f.bundle...), address.Hostname()); err != nil {
			hint := "make a certificate with all names of the node: " + issue + " --overwrite"
			return wantedFiles{}, refusef(hint, "clients of %s would refuse %s: %v", address.Host, paths.Cert, err)
		}
	}
	key, err := limited.ReadFile(paths.Key, maxFile)
	if errors.Is(err, fs.ErrNotExist) {
		return wantedFiles{bundle: f.bundle, chain: chain}, nil
	}
	if err == nil {
		_, err = tls.X509KeyPair(certrules.EncodePEM(chain...), key)
	}
	if err != nil {
		return wantedFiles{}, shell.WithCode(shell.ExitConfig, fmt.Errorf("%s: %w", paths.Key, err))
	}
	return wantedFiles{bundle: f.bundle, chain: chain, key: key}, nil
}

// equalsBundle reports whether each of the bundles has exactly the folder's authorities.
func (f *folder) equalsBundle(bundles [][]*x509.Certificate) bool {
	return !slices.ContainsFunc(bundles, func(bundle []*x509.Certificate) bool {
		return len(without(bundle, f.bundle)) > 0 || len(without(f.bundle, bundle)) > 0
	})
}

func without(all, some []*x509.Certificate) []*x509.Certificate {
	return slices.DeleteFunc(slices.Clone(all), func(c *x509.Certificate) bool { return slices.ContainsFunc(some, c.Equal) })
}

func refusef(hint, format string, args ...any) error {
	return shell.WithHint(shell.WithCode(shell.ExitRefused, fmt.Errorf(format, args...)), hint)
}

func readCertificates(path string) ([]*x509.Certificate, error) {
	text, err := limited.ReadFile(path, maxFile)
	if err != nil {
		return nil, shell.WithCode(shell.ExitConfig, err)
	}
	all, err := parseCertificates(text)
	if err != nil {
		return nil, shell.WithCode(shell.ExitConfig, fmt.Errorf("%s: %w", path, err))
	}
	return all, nil
}

func parseCertificates(text []byte) ([]*x509.Certificate, error) {
	all, err := x509.ParseCertificates(slices.Concat(certrules.DecodePEM(text)...))
	if err == nil && len(all) == 0 {
		return nil, errors.New("a file holds no certificate")
	}
	return all, err
}

func verifyServer(chain []*x509.Certificate, roots *x509.CertPool, host string) error {
	_, err := chain[0].Verify(x509.VerifyOptions{Roots: roots, Intermediates: certrules.Pool(chain[1:]...), DNSName: host})
	return err
}

// comesFrom reports whether an authority has signed a part of a chain, whatever their dates.
func comesFrom(chain []*x509.Certificate, signer *x509.Certificate) bool {
	return slices.ContainsFunc(chain, func(c *x509.Certificate) bool { return c.CheckSignatureFrom(signer) == nil })
}
