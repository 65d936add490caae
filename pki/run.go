package pki

import (
	"context"
	"crypto"
	"crypto/x509"
	"errors"
	"slices"
	"time"

	"tidal/pki/certrules"
)

// run is one operation that changes a certificate directory, such as Gen or Renew. One goroutine
// uses it, for one call.
//
// The method work locks the directory and calls a list of steps. A step reads files, signs
// certificates in memory, and queues writes. The writes are made only after all steps have
// succeeded. For example, Gen prepares the root, the intermediate, the bundle and the leaves. If
// the last leaf has a name that the root may not sign, no file is written. The writes are ordered
// so that repeating an interrupted operation completes it.
type run struct {
	ctx    context.Context //nolint:containedctx // a run lives inside one call
	dir    directory
	plan   Plan
	leaves []leaf
	scope  scope // the names that a new root may sign
	now    time.Time

	// revoked holds the fingerprints of the keys that must never be signed again.
	revoked map[string]bool
	// requestedLife maps a new certificate's serial number to the lifetime that was requested. It
	// has an entry only if the certificate got a shorter lifetime because its issuer expires
	// sooner.
	requestedLife map[string]time.Duration

	// overwritten maps a new certificate's serial number to the certificate that it replaces.
	overwritten map[string]*x509.Certificate

	ca     authority
	roots  *x509.CertPool // the roots in the trust bundle
	signed []*x509.Certificate
	writes []write
	report Report
}

func newRun(ctx context.Context, d directory, p Plan, now time.Time) *run {
	return &run{
		ctx:           ctx,
		dir:           d,
		plan:          p,
		now:           now.UTC().Truncate(time.Second),
		report:        Report{Cluster: p.Cluster, Dir: d.path},
		requestedLife: map[string]time.Duration{},
		overwritten:   map[string]*x509.Certificate{},
	}
}

// work locks the directory, runs the steps and commits their writes. If a step fails, no queued
// write is made.
func (r *run) work(steps ...func() error) (Report, error) {
	held, err := lock(r.dir.path)
	if err != nil {
		return Report{}, err
	}
	defer held.Close() //nolint:errcheck // only locked

	if err = r.dir.sweep(); err != nil {
		return Report{}, err
	}
	if r.revoked, err = r.dir.revokedKeys(); err != nil {
		return Report{}, err
	}

	for _, step := range steps {
		if err := step(); err != nil {
			return Report{}, err
		}
	}

	writes := r.writes
	if len(r.signed) > 0 {
		serials, err := writeSerials(r.signed, r.requestedLife, r.overwritten)
		if err != nil {
			return Report{}, err
		}
		writes = append([]write{serials}, writes...)
	}
	return r.report, r.dir.commit(writes)
}

func (r *run) prepareRoot() error {
	c, key, err := r.caCert(rootCert, rootKeyFile)
	if err != nil {
		return err
	}

	if c != nil {
		if certrules.SignsFor(c) == "" {
			return foreignRoot(r.dir.join(rootCert))
		}
		if got := certrules.SignsFor(c); got != r.plan.Cluster {
			return refusal("give that cluster's name, or another --dir",
				"%s is the authority of cluster %q, and certificates of cluster %q are asked for", r.dir.join(rootCert), got, r.plan.Cluster)
		}
		r.ca.root = c
		r.ca.rootKey = key
		r.add("root", "", "kept", rootCert, c)
		return nil
	}

	// A rotation swaps the authorities with two renames. If it was killed between them, the ca
	// folder is missing, but no new root must be created.
	for _, aside := range []string{oldDir, nextDir} {
		if there, statErr := r.dir.exists(aside); statErr != nil || there {
			return errors.Join(statErr, badFile(r.dir.join(rootCert), "tidal certs rotate completes it", "is missing, and a rotation of the authority was under way"))
		}
	}
	// A new root would not match the existing intermediate.
	if there, statErr := r.dir.exists(interCert); statErr != nil || there {
		return errors.Join(statErr, badFile(r.dir.join(rootCert), "put it back, or use another --dir", "is missing, and the intermediate that it signed is there"))
	}

	if r.ca.rootKey, err = r.keyOrNew(rootKeyFile); err != nil {
		return err
	}
	if r.ca.root, err = newRoot(r.ctx, r.plan.Cluster, r.ca.rootKey, r.scope, r.now); err != nil {
		return err
	}
	r.addSigned("root", "", rootCert, r.ca.root)
	return nil
}

func (r *run) prepareIntermediate() error {
	c, key, err := r.caCert(interCert, interKeyFile)
	if err != nil {
		return err
	}
	if c != nil {
		if c.CheckSignatureFrom(r.ca.root) != nil {
			return badFile(r.dir.join(interCert), "", "was not signed by %s", r.dir.join(rootCert))
		}
		r.ca.inter = c
		r.ca.interKey = key
		r.add("intermediate", "", "kept", interCert, c)
		return nil
	}
	if r.ca.rootKey == nil {
		return badFile(r.dir.join(rootKeyFile), "put it back for this run", "is missing, and there is no intermediate to sign with")
	}
	if r.ca.interKey, err = r.keyOrNew(interKeyFile); err != nil {
		return err
	}
	if r.ca.inter, err = newIntermediate(r.ctx, r.plan.Cluster, r.ca.interKey, &r.ca, r.now); err != nil {
		return err
	}
	r.addSigned("intermediate", "", interCert, r.ca.inter)
	return nil
}

func (r *run) prepareBundle() error {
	there, err := r.dir.exists(bundleFile)
	if err != nil {
		return err
	}
	state := "kept"
	certs := []*x509.Certificate{r.ca.root}
	if !there {
		state = "made"
		r.writes = append(r.writes, writeCerts(bundleFile, r.ca.root))
	} else if certs, err = ReadCerts(r.dir.join(bundleFile)); err != nil {
		return err
	}
	if !slices.ContainsFunc(certs, r.ca.root.Equal) {
		return badFile(r.dir.join(bundleFile), "append ca/root.crt to it", "does not hold the root in %s, so new certificates would not be trusted", r.dir.join(rootCert))
	}
	r.roots = certrules.Pool(certs...)
	r.add("bundle", "", state, bundleFile, r.ca.root)
	return nil
}

// issue signs the certificate l for the key pub, using the active authority. It fails if pub is
// revoked.
func (r *run) issue(l leaf, pub crypto.PublicKey) (*x509.Certificate, error) {
	if err := r.refuseRevoked(subjectOf(l.id), pub); err != nil {
		return nil, err
	}
	c, err := r.ca.issue(r.ctx, l, pub, r.now)
	if err == nil && Lifetime(c) < l.life {
		r.requestedLife[Serial(c)] = l.life
	}
	return c, err
}

// addSigned queues the write of a new certificate and adds it to the report.
func (r *run) addSigned(kind, name, path string, chain ...*x509.Certificate) {
	if former, err := ReadCerts(r.dir.join(path)); err == nil {
		r.overwritten[Serial(chain[0])] = former[0]
	}
	if kind == "node" {
		chain = r.dir.appendBridges(chain)
	}
	r.signed = append(r.signed, chain[0])
	r.writes = append(r.writes, writeCerts(path, chain...))
	r.add(kind, name, "made", path, chain[0])
}

func (r *run) add(kind, name, state, path string, c *x509.Certificate) {
	r.report.Files = append(r.report.Files, Result{
		Kind:     kind,
		Name:     name,
		State:    state,
		Path:     r.dir.join(path),
		NotAfter: c.NotAfter.UTC(),
		Serial:   Serial(c),
		Names:    certrules.NamesOf(c),
	})
}

// key returns the key in a file, or nil if there is none.
func (r *run) key(name string) (crypto.Signer, error) {
	there, err := r.dir.exists(name)
	if err != nil || !there {
		return nil, err
	}
	return readKey(r.dir.join(name))
}

// keyOrNew returns the key in a file. If the file is missing, it generates a key and queues its write.
func (r *run) keyOrNew(name string) (crypto.Signer, error) {
	key, err := r.key(name)
	if err != nil || key != nil {
		return key, err
	}
	if key, err = newKey(); err != nil {
		return nil, err
	}
	w, err := writeKey(name, key)
	if err != nil {
		return nil, err
	}
	r.writes = append(r.writes, w)
	return key, nil
}

// caCert reads a CA certificate and its key. If the key's file is missing, the key is nil. If the
// certificate's file is missing, both results are nil.
func (r *run) caCert(certName, keyName string) (*x509.Certificate, crypto.Signer, error) {
	there, err := r.dir.exists(certName)
	if err != nil || !there {
		return nil, nil, err
	}
	path := r.dir.join(certName)
	certs, err := ReadCerts(path)
	if err != nil {
		return nil, nil, err
	}
	c := certs[0]
	if !c.IsCA || len(certs) != 1 {
		return nil, nil, badFile(path, "", "must hold exactly one CA certificate")
	}
	key, err := r.key(keyName)
	if err != nil {
		return nil, nil, err
	}
	if key != nil && !fits(c, key) {
		return nil, nil, badFile(r.dir.join(keyName), "", "is not the key of %s", path)
	}
	return c, key, nil
}
