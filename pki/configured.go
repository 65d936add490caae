package pki

import (
	"crypto/x509"
	"errors"
	"os"
	"path/filepath"
	"slices"
	"syscall"

	"tidal/node/kit/files"
	"tidal/pki/certrules"
)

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
	certs, err := readCerts(path)
	if err != nil {
		return false
	}
	otherCerts, err := readCerts(otherPath)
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
	delivered, err := readCerts(deliveredPath)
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
	certs, err := readCerts(f.Cert)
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
