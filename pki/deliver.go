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
	"time"

	"tidal/pki/internal/pemfile"
)

// A node usually cannot write its configured files. A delivered file is therefore stored elsewhere, under a name with
// the hash of the configured file that it stands in for. It has no effect once that file changes, so a copy by hand
// always repairs a node.

// standIn returns the name of the delivered file that stands in for a configured one. kind is "bundle" or "tls".
func standIn(kind string, configured []byte) string {
	sum := sha256.Sum256(configured)
	return fmt.Sprintf("%s-%x.crt", kind, sum[:8])
}

// inEffect returns the files with the delivered ones in the place of those that they stand in for.
func (f Files) inEffect() Files {
	if f.Delivered == "" {
		return f
	}
	for kind, path := range map[string]*string{"bundle": &f.CA, "tls": &f.Cert} {
		configured, err := readPEM(*path, anyMode)
		if err != nil {
			continue // the load reports it
		}
		delivered := filepath.Join(f.Delivered, standIn(kind, configured))
		if _, err = os.Lstat(delivered); err == nil {
			*path = delivered
		}
	}
	return f
}

// InUse returns the paths from which the current certificate, key and bundle were loaded.
func (k *Keypair) InUse() Files { return k.current.Load().files }

// PublicPEM returns the certificates in a file, without any private key that it may also hold.
func PublicPEM(path string) ([]byte, error) {
	certs, err := readCerts(path)
	if err != nil {
		return nil, err
	}
	return writeCerts(path, certs...).data, nil
}

// Deliver stores a new trust bundle, and then a new certificate chain for the same key. Both are PEM, and either may be
// empty. Each must be valid together with the other files as they are then, or it is not stored. The next Reload takes
// them into use. They stand in for the configured files until those change.
func (k *Keypair) Deliver(bundle, chain []byte, now time.Time) error {
	k.loads.Lock()
	defer k.loads.Unlock()
	if err := k.deliver("bundle", bundle, now); err != nil {
		return err
	}
	return k.deliver("tls", chain, now)
}

func (k *Keypair) deliver(kind string, text []byte, now time.Time) error {
	if len(text) == 0 {
		return nil
	}
	trial := k.files.inEffect()
	what, configuredPath, tried := "the delivered bundle", k.files.CA, &trial.CA
	if kind == "tls" {
		what, configuredPath, tried = "the delivered certificate", k.files.Cert, &trial.Cert
	}
	certs, err := pemfile.Certificates(text)
	if err != nil {
		return usage("", "%s: %s", what, err)
	}
	if have, readErr := readCerts(*tried); readErr == nil && slices.EqualFunc(have, certs, (*x509.Certificate).Equal) {
		return nil
	}
	if err = k.files.refuseDelivery(configuredPath); err != nil {
		return err
	}
	if kind == "tls" && slices.ContainsFunc(certs, k.refuses) {
		return &Error{Kind: KindRefused, Message: what + " was revoked"}
	}
	configured, err := readPEM(configuredPath, anyMode)
	if err != nil {
		return err
	}
	d, staged := directory{path: k.files.Delivered}, kind+"-new.crt"
	if err = d.removeAllBut(kind, filepath.Base(*tried)); err != nil {
		return err
	}
	if err = d.commit([]write{writeCerts(staged, certs...)}); err != nil {
		return err
	}
	*tried = d.join(staged)
	if _, err = k.read(trial, now); err != nil {
		_ = os.Remove(*tried) // else the next delivery removes it
		return &Error{Kind: KindRefused, Message: strings.ReplaceAll(err.Error(), *tried, what), Err: err}
	}
	return d.rename(staged, standIn(kind, configured))
}

// refuseDelivery returns an error if nothing may stand in for a configured file.
func (f Files) refuseDelivery(configured string) error {
	if f.Delivered == "" {
		return &Error{Kind: KindRefused, Message: "this process takes no delivered certificates"}
	}
	// The kubelet links the files of a volume through ..data. A new pod would start with the old Secret.
	if _, err := os.Lstat(filepath.Join(filepath.Dir(configured), "..data")); err == nil {
		return &Error{Kind: KindRefused, Message: configured + " is mounted from a Kubernetes Secret", Hint: "update the Secret: tidal certs export k8s"}
	}
	return nil
}

// removeAllBut removes the delivered files of a kind that are not in effect, and those that a killed process left.
func (d directory) removeAllBut(kind, keep string) error {
	entries, err := os.ReadDir(d.path)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return fileError(d.path, err)
	}
	var stale []string
	for _, e := range entries {
		if e.Name() != keep && strings.HasPrefix(strings.TrimPrefix(e.Name(), "."), kind+"-") {
			stale = append(stale, d.join(e.Name()))
		}
	}
	return removeFiles(stale)
}
