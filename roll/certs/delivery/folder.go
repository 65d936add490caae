package delivery

import (
	"context"
	"crypto/sha256"
	"crypto/tls"
	"crypto/x509"
	"encoding/hex"
	"encoding/pem"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"time"

	"tidal/node/kit/fault"
	"tidal/node/kit/files"
	"tidal/pki"
	"tidal/pki/certchain"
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
	if f.bundle, err = certchain.Read(authority.BundleFile(dir)); err != nil {
		return nil, err
	}
	f.progress, err = ReadProgress(dir)
	return f, err
}

func (s *System) readFolder() (*folder, error) {
	return readFolder(s.Dir, s.Cluster.Config, s.Target.Files())
}

func (f *folder) hasAuthority() bool { return f.root != nil }

// hasExpiredClient reports whether the recipe's own certificate has expired, so that the nodes may answer no query.
func (f *folder) hasExpiredClient() bool {
	return len(f.client) > 0 && time.Now().After(f.client[0].Leaf.NotAfter)
}

// certificateNameOf returns the name below nodes/ of a node's certificate, which all nodes may share.
func (f *folder) certificateNameOf(id string) string {
	if !files.Exists(pki.NodeFiles(f.dir, id).Cert) && files.Exists(pki.NodeFiles(f.dir, pki.Shared).Cert) {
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
	chain, err := certchain.Read(paths.Cert)
	if err != nil {
		return wantedFiles{}, refusef(f.issueCommand(h), "%s has no certificate: %v", h, err)
	}
	if time.Now().After(chain[0].NotAfter) {
		return wantedFiles{}, refusef(renewCommand(h.cluster), "%s has expired", paths.Cert)
	}

	for _, address := range h.Served {
		if err = certchain.VerifyServer(chain, certrules.Pool(f.bundle...), address.Hostname()); err != nil {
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
	return !slices.ContainsFunc(bundles, func(bundle []*x509.Certificate) bool { return !certchain.IsSameSet(bundle, f.bundle) })
}

// isForeign reports whether a chain comes from another authority than the folder's present one.
func (f *folder) isForeign(chain []*x509.Certificate) bool {
	return !certchain.ComesFrom(chain, f.root)
}

func refusef(hint, format string, args ...any) error {
	return fault.WithHint(fault.WithCode(fault.Refused, fmt.Errorf(format, args...)), hint)
}

// stagedFolder holds the certificates of tls.sign until they are delivered, so that a roll can be
// resumed. Each file has a private key, followed by its chain. If the key stays on its machine, it has only the chain.
const stagedFolder = "staged"

// stagedPath depends on the certificate that is to be replaced. So a staged file no longer applies
// once the holder has any other certificate, and applies again after its installation is undone.
func (f *folder) stagedPath(found *inspection) string {
	sum := sha256.Sum256(slices.Concat([]byte(found.ID), found.installed.leaf().Raw))
	return filepath.Join(f.dir, stagedFolder, hex.EncodeToString(sum[:])+".pem")
}

func (f *folder) stage(found *inspection, renewed wantedFiles) error {
	return writePrivateFile(f.stagedPath(found), slices.Concat(renewed.key, certrules.EncodePEM(renewed.chain...)))
}

func (f *folder) hasStaged(found *inspection) bool {
	return files.Exists(f.stagedPath(found))
}

// stagedFor returns the files that tls.sign has issued for a holder, or none if the holder is to keep its own.
func (f *folder) stagedFor(found *inspection) (wantedFiles, error) {
	if !found.hasFiles() {
		return wantedFiles{}, nil
	}
	if err := found.checkRecipeFits(); err != nil {
		return wantedFiles{}, err
	}

	path := f.stagedPath(found)
	staged, err := readStaged(path)
	if errors.Is(err, fs.ErrNotExist) {
		return wantedFiles{}, nil
	}
	if err == nil && staged.key == nil && certrules.KeyOf(staged.chain[0]) != certrules.KeyOf(found.installed.leaf()) {
		err = errors.New("it lacks its key")
	}
	if err != nil {
		return wantedFiles{}, refusef("this signs it anew: "+renewCommand(found.cluster), "the new certificate of %s in %s is unusable: %v", found, path, err)
	}
	return staged, nil
}

func readStaged(path string) (wantedFiles, error) {
	text, err := files.ReadLimited(path, maxFile)
	if err != nil {
		return wantedFiles{}, err
	}
	chain, err := certchain.Parse(text)
	if err != nil {
		return wantedFiles{}, errors.New("it is incomplete")
	}
	if certchain.HasExpired(chain) {
		return wantedFiles{}, errors.New("it has expired")
	}

	firstBlock, _ := pem.Decode(text)
	if firstBlock == nil || firstBlock.Type == "CERTIFICATE" {
		return wantedFiles{chain: chain}, nil
	}
	staged := wantedFiles{chain: chain, key: pem.EncodeToMemory(firstBlock)}
	_, err = staged.keyPair()
	return staged, err
}

// unstage removes a holder's staged key and chain once they are delivered. found must describe the holder before the
// delivery, because the file is named after the former certificate.
func (f *folder) unstage(found *inspection) error {
	if f.hasAuthority() {
		return nil
	}
	return os.RemoveAll(f.stagedPath(found))
}

// removeStaged leaves no private key of a node on the operator's machine.
func (f *folder) removeStaged() error {
	if err := os.RemoveAll(filepath.Join(f.dir, stagedFolder)); err != nil {
		return fmt.Errorf("remove the delivered keys: %w", err)
	}
	return nil
}

func writePrivateFile(path string, content []byte) error {
	err := os.MkdirAll(filepath.Dir(path), 0o700)
	if err == nil {
		err = files.Replace(path, content, files.Private)
	}
	return fault.WithCode(fault.Config, err)
}

// askedFolder lists what a renewal under tls.sign was asked to renew, until that is done or its roll is aborted. It has
// a file for each such holder, with the certificate to replace. The file is empty if that could not be read.
//
// tidal's own authority needs no such list, because its folder has each certificate that should be in use.
const askedFolder = "asked"

func (f *folder) askedPath(h holder) string {
	return filepath.Join(f.dir, askedFolder, fileNameFor(h.ID)+".crt")
}

func (f *folder) isAsked(h holder) bool {
	return files.Exists(f.askedPath(h))
}

// ask puts a holder on the list.
func (f *folder) ask(found *inspection) error {
	if !found.hasFiles() {
		return writePrivateFile(f.askedPath(found.holder), nil)
	}
	return writePrivateFile(f.askedPath(found.holder), certrules.EncodePEM(found.installed.leaf()))
}

func (f *folder) forgetAsked(h holder) error {
	if err := os.Remove(f.askedPath(h)); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return fault.WithCode(fault.Config, err)
	}
	return nil
}

func (f *folder) forgetAskedExcept(kept, all []holder) error {
	var failures []error
	for _, h := range all {
		if !slices.ContainsFunc(kept, func(other holder) bool { return other.ID == h.ID }) {
			failures = append(failures, f.forgetAsked(h))
		}
	}
	return errors.Join(failures...)
}

// awaitsRenewal reports whether a holder is on the list, and is not known to have another certificate by now.
func (f *folder) awaitsRenewal(found *inspection) bool {
	if !f.isAsked(found.holder) {
		return false
	}
	text, _ := files.ReadLimited(f.askedPath(found.holder), maxFile) // A record that cannot be read proves no renewal.
	toReplace, err := certchain.Parse(text)
	return err != nil || !found.hasFiles() || found.installed.leaf().Equal(toReplace[0])
}

// settleAsked takes the renewed holders off the list, and returns an error that names each of the others.
func (f *folder) settleAsked(ctx context.Context, holders []holder) error {
	asked := slices.DeleteFunc(slices.Clone(holders), func(h holder) bool { return !f.isAsked(h) })
	failures := concurrently(asked, func(h holder) error {
		installed, err := h.readFiles(ctx)
		if err != nil {
			return fmt.Errorf("%s is not known to be renewed: %w", h, err)
		}
		if installed.isUnconfirmed || f.awaitsRenewal(&inspection{holder: h, installed: installed}) {
			return fmt.Errorf("%s was to be renewed, and is not", h)
		}
		return f.forgetAsked(h)
	})
	return errors.Join(failures...)
}
