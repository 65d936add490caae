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

	"tidal/node/kit/fault"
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
	certs, err := readCerts(path)
	if err != nil {
		return nil, err
	}
	return writeCerts(path, certs...).data, nil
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
	if have, readErr := readCerts(*tried); readErr == nil && slices.EqualFunc(have, certs, (*x509.Certificate).Equal) {
		return nil
	}

	if err = k.files.refuseDelivery(configuredPath); err != nil {
		return err
	}
	if kind == deliveredChain && slices.ContainsFunc(certs, k.refuses) {
		return &Error{Code: fault.Refused, Message: what + " was revoked"}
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
		return &Error{Code: fault.Refused, Message: "this process takes no delivered certificates"}
	}
	// A ..data link marks a volume that Kubernetes has mounted. A delivery would not last there,
	// because a new pod would start with the old Secret.
	if _, err := os.Lstat(filepath.Join(filepath.Dir(configured), "..data")); err == nil {
		return &Error{
			Code:    fault.Refused,
			Message: configured + " is mounted from a Kubernetes Secret",
			Hint:    "update the Secret: tidal certs export k8s",
		}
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
