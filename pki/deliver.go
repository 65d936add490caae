package pki

import (
	"crypto/sha256"
	"crypto/x509"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"time"

	"tidal/node/kit/fault"
	"tidal/node/kit/files"
	"tidal/pki/certrules"
	"tidal/pki/internal/pemfile"
)

// These are the kinds of delivered files.
const (
	deliveredBundle = "bundle"
	deliveredChain  = "tls"
)

// deliveredName returns the name under which a delivered file is stored. configured is the content
// of the configured file that it overrides.
//
// A node often cannot write its configured files, so it stores deliveries in another folder. The
// name includes a hash of the configured file, so the delivery is ignored once that file changes.
// An operator can therefore always repair a node by copying files to it.
func deliveredName(kind string, configured []byte) string {
	sum := sha256.Sum256(configured)
	return fmt.Sprintf("%s-%x.crt", kind, sum[:8])
}

// inEffect returns the paths to load. They are the configured ones, except where a delivered file
// overrides one.
func (f Files) inEffect() Files {
	if f.Delivered == "" {
		return f
	}
	f.CA = f.pathInEffect(deliveredBundle, f.CA)
	f.Cert = f.pathInEffect(deliveredChain, f.Cert)
	return f
}

// pathInEffect returns the delivered file that overrides a configured path, or else that path.
func (f Files) pathInEffect(kind, path string) string {
	configured, err := readPEM(path, anyMode)
	if err != nil {
		return path // loading the file will report this error
	}
	delivered := filepath.Join(f.Delivered, deliveredName(kind, configured))
	if _, err = os.Lstat(delivered); err != nil {
		return path
	}
	return delivered
}

// InUse returns the paths from which the current certificate, key and bundle were loaded.
func (k *Keypair) InUse() Files { return k.current.Load().files }

// PublicPEM returns the certificates in a file, without any private key that it may also hold.
func PublicPEM(path string) ([]byte, error) {
	certs, err := ReadCerts(path)
	if err != nil {
		return nil, err
	}
	return certrules.EncodePEM(certs...), nil
}

// Deliver stores a new trust bundle, and then a new certificate chain for the existing private key.
// Both arguments are PEM, and an empty one is skipped. Before each file is stored, it is validated
// together with the other TLS files, so the new chain is checked against the new bundle. The next
// Reload activates the delivered files. Each overrides its configured file until the content of the
// configured file changes.
//
// Deliver then updates the outdated configured files, also if nothing new was delivered. A failure
// to do so is no error of the delivery, and Configured reports it.
func (k *Keypair) Deliver(bundle, chain []byte, now time.Time) error {
	k.loads.Lock()
	defer k.loads.Unlock()
	if err := k.deliver(deliveredBundle, bundle, now); err != nil {
		return err
	}
	if err := k.deliver(deliveredChain, chain, now); err != nil {
		return err
	}
	k.updateConfigured()
	return nil
}

func (k *Keypair) deliver(kind string, text []byte, now time.Time) error {
	if len(text) == 0 {
		return nil
	}

	trial := k.files.inEffect()
	what := "the delivered bundle"
	configuredPath := k.files.CA
	tried := &trial.CA
	if kind == deliveredChain {
		what = "the delivered certificate"
		configuredPath = k.files.Cert
		tried = &trial.Cert
	}

	certs, err := pemfile.Certificates(text)
	if err != nil {
		return usage("", "%s: %s", what, err)
	}
	if have, readErr := ReadCerts(*tried); readErr == nil && slices.EqualFunc(have, certs, (*x509.Certificate).Equal) {
		return nil
	}

	if err = k.files.refuseDelivery(configuredPath); err != nil {
		return err
	}
	if kind == deliveredChain && slices.ContainsFunc(certs, k.refuses) {
		return refusal("", "%s was revoked", what)
	}
	configured, err := readPEM(configuredPath, anyMode)
	if err != nil {
		return err
	}

	d := directory{path: k.files.Delivered}
	staged := stagedName(kind)
	overrides, err := d.removeStaleOverrides(kind, *tried)
	if err != nil {
		return err
	}
	if err = d.commit([]write{writeCerts(staged, certs...)}); err != nil {
		return err
	}

	// Try the staged file, and give it its final name only if it works.
	*tried = d.join(staged)
	if _, err = k.read(trial, now); err != nil {
		_ = os.Remove(*tried) // if this fails, the next delivery removes the file
		return &Error{Code: fault.Refused, Message: strings.ReplaceAll(err.Error(), *tried, what), Err: err}
	}
	if err = d.rename(staged, deliveredName(kind, configured)); err != nil {
		return err
	}

	// The configured file may yet return to the content that it had before tidal wrote it.
	var writes []write
	for _, name := range overrides {
		writes = append(writes, writeCerts(name, certs...))
	}
	return d.commit(writes)
}

// refuseDelivery returns an error if a delivery must not override the given configured file.
func (f Files) refuseDelivery(configured string) error {
	if f.Delivered == "" {
		return refusal("", "this process takes no delivered certificates")
	}
	// A ..data link marks a volume that Kubernetes has mounted. A delivery would not last there,
	// because a new pod would start with the old Secret.
	if _, err := os.Lstat(filepath.Join(filepath.Dir(configured), "..data")); err == nil {
		return refusal("update the Secret: tidal certs export k8s", "%s is mounted from a Kubernetes Secret", configured)
	}
	return nil
}

// namesOfKind lists the delivered files of a kind, including temporary files that a killed process
// left behind.
func (d directory) namesOfKind(kind string) ([]string, error) {
	entries, err := os.ReadDir(d.path)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, fileError(d.path, err)
	}
	var names []string
	for _, e := range entries {
		if strings.HasPrefix(strings.TrimPrefix(e.Name(), "."), kind+"-") {
			names = append(names, e.Name())
		}
	}
	return names, nil
}

// removeStaleOverrides removes the delivered files of a kind whose certificates are not in effect,
// and returns the names of the others.
func (d directory) removeStaleOverrides(kind, pathInEffect string) (kept []string, _ error) {
	names, err := d.namesOfKind(kind)
	if err != nil {
		return nil, err
	}
	var stale []string
	for _, name := range names {
		isTemporary := strings.HasPrefix(name, ".") || name == stagedName(kind)
		if !isTemporary && haveSameCerts(d.join(name), pathInEffect) {
			kept = append(kept, name)
		} else {
			stale = append(stale, d.join(name))
		}
	}
	return kept, removeFiles(stale)
}

// keepOnlyFirstOverride follows the update of a configured file. It removes the delivered file that
// stood in for it, unless that is the only one. The one that stays belongs to the operator's own
// version of the file, which a new container or a tool for configuration management may bring back.
func (d directory) keepOnlyFirstOverride(kind, latest string) error {
	names, err := d.namesOfKind(kind)
	if err != nil || len(names) < 2 {
		return err
	}
	return removeFiles([]string{d.join(latest)})
}

// stagedName is the name of a delivered file while it is tried.
func stagedName(kind string) string { return kind + "-new.crt" }

// ConfiguredFile is the state of a public file that a node's configuration names.
type ConfiguredFile struct {
	Path string
	// IsOutdated means that a delivered file with other certificates stands in for it. A start
	// without the delivered files would return to the former certificates.
	IsOutdated bool
	// WriteError says why the last delivery to this process has not updated the file, or is nil.
	WriteError error
}

// Configured holds the state of a node's certificate file and of its trust bundle.
type Configured struct{ Cert, CA ConfiguredFile }

// Configured returns the state of the configured files as of the last reload. Its paths are empty
// if the certificates do not come from such files.
func (k *Keypair) Configured() Configured {
	k.loads.Lock()
	defer k.loads.Unlock()
	if k.held != nil {
		return Configured{}
	}
	return k.loads.configured
}

// compareConfigured finds out which configured files are outdated. The caller must have locked k.loads.
func (k *Keypair) compareConfigured() {
	inEffect := k.files.inEffect()
	k.loads.configured.Cert.compare(k.files.Cert, inEffect.Cert)
	k.loads.configured.CA.compare(k.files.CA, inEffect.CA)
}

func (c *ConfiguredFile) compare(configuredPath, pathInEffect string) {
	c.Path = configuredPath
	c.IsOutdated = pathInEffect != configuredPath && !haveSameCerts(configuredPath, pathInEffect)
	if !c.IsOutdated {
		c.WriteError = nil
	}
}

func haveSameCerts(path, otherPath string) bool {
	certs, err := ReadCerts(path)
	if err != nil {
		return false
	}
	otherCerts, err := ReadCerts(otherPath)
	return err == nil && slices.EqualFunc(certs, otherCerts, (*x509.Certificate).Equal)
}

// updateConfigured writes the delivered certificates into the outdated configured files, as far as
// this process may. The caller must have locked k.loads.
func (k *Keypair) updateConfigured() {
	k.compareConfigured()
	cert := &k.loads.configured.Cert
	bundle := &k.loads.configured.CA

	if cert.IsOutdated {
		cert.WriteError = k.files.updateConfigured(deliveredChain, cert.Path)
	}

	switch {
	case !bundle.IsOutdated:
	case cert.WriteError != nil:
		// The new bundle may lack the root of the certificate that stays in the configured file.
		bundle.WriteError = errors.New("the certificate must be updated first")
	default:
		bundle.WriteError = k.files.updateConfigured(deliveredBundle, bundle.Path)
	}
}

// updateConfigured replaces the certificates in a configured file by the delivered ones.
func (f Files) updateConfigured(kind, path string) error {
	deliveredPath := f.pathInEffect(kind, path)
	if deliveredPath == path { // A node that shares the file has just updated it.
		return nil
	}
	delivered, err := ReadCerts(deliveredPath)
	if err != nil {
		return err
	}
	if err = checkMayReplace(path); err != nil {
		return err
	}
	if kind == deliveredChain {
		if err = f.checkHasOnlyOwnLeaves(); err != nil {
			return err
		}
	}

	content, err := withOtherBlocksOf(path, delivered)
	if err != nil {
		return err
	}
	if err = files.Replace(path, content, files.Public); err != nil {
		return errors.New(reason(err))
	}
	return directory{path: f.Delivered}.keepOnlyFirstOverride(kind, filepath.Base(deliveredPath))
}

// checkMayReplace returns an error unless this process may write a file, and can keep its owner. A
// rename alone would also replace a protected file, as long as its folder is writable.
func checkMayReplace(path string) error {
	info, err := os.Stat(path)
	if err != nil {
		return errors.New(reason(err))
	}
	const writeBits = 0o222
	if info.Mode().Perm()&writeBits == 0 {
		return errors.New("its mode is read-only")
	}

	file, err := os.OpenFile(path, os.O_WRONLY|syscall.O_NONBLOCK, 0)
	if err != nil {
		return errors.New(reason(err))
	}
	if err = file.Close(); err != nil {
		return err
	}

	if !canKeepOwner(info) {
		return errors.New("it belongs to another user or group")
	}
	return nil
}

// checkHasOnlyOwnLeaves refuses a certificate file in which other nodes have their certificates too.
func (f Files) checkHasOnlyOwnLeaves() error {
	key, err := readKey(f.Key)
	if err != nil {
		return err
	}
	certs, err := ReadCerts(f.Cert)
	if err != nil {
		return err
	}

	isOfOtherKey := func(c *x509.Certificate) bool { return !c.IsCA && !fits(c, key) }
	if slices.ContainsFunc(certs, isOfOtherKey) {
		return errors.New("it also holds a certificate for another key")
	}
	return nil
}

// withOtherBlocksOf returns the new content for a file of certificates. It keeps the blocks that tidal
// does not read there, such as a private key, a revocation list or a TRUSTED CERTIFICATE.
func withOtherBlocksOf(path string, certs []*x509.Certificate) ([]byte, error) {
	others, err := readOtherBlocks(path)
	if err != nil {
		return nil, err
	}
	return append(certrules.EncodePEM(certs...), others...), nil
}
