package pki

import (
	"context"
	"crypto/x509"
	"fmt"
	"slices"
	"strings"
	"time"

	"tidal/node/kit/clip"
	"tidal/pki/certrules"
)

// Root is an authority in a trust bundle.
type Root struct {
	Fingerprint string    `json:"fingerprint"` // SHA-256 of the certificate, hex
	Subject     string    `json:"subject"`
	NotAfter    time.Time `json:"not_after"`
	State       string    `json:"state"`         // a State, "added" or "removed"
	Use         []string  `json:"use,omitempty"` // nodes and clients whose certificates chain to this root
}

// Fingerprint returns the SHA-256 of a certificate in hex.
func Fingerprint(c *x509.Certificate) string { return certrules.Fingerprint(c.Raw) }

// Bundle lists the roots in a directory's trust bundle.
func Bundle(dir string, now time.Time) ([]Root, error) {
	d := directory{path: dir}
	certs, err := ReadCerts(d.join(bundleFile))
	if err != nil {
		return nil, err
	}
	return d.describe(certs, now)
}

func (d directory) describe(certs []*x509.Certificate, now time.Time) ([]Root, error) {
	uses, err := d.usersOfRoots(certs)
	if err != nil {
		return nil, err
	}
	var out []Root
	for _, c := range certs {
		fp := Fingerprint(c)
		out = append(out, Root{
			Fingerprint: fp,
			Subject:     c.Subject.CommonName,
			NotAfter:    c.NotAfter.UTC(),
			State:       string(StateOf(c, now)),
			Use:         uses[fp],
		})
	}
	return out, nil
}

// usersOfRoots maps each root's fingerprint to the nodes and clients whose certificates chain to
// it. Those with revoked keys are left out.
func (d directory) usersOfRoots(roots []*x509.Certificate) (map[string][]string, error) {
	all, err := d.leaves()
	if err != nil {
		return nil, err
	}
	revoked, err := d.revokedKeys()
	if err != nil {
		return nil, err
	}

	uses := map[string][]string{}
	for _, o := range all {
		certs, err := ReadCerts(d.join(o.folder() + "/tls.crt"))
		if err != nil {
			return nil, err
		}
		if revoked[certrules.KeyOf(certs[0])] {
			continue
		}
		chain := ownChainOf(certs[0], certs)
		for _, root := range roots {
			if chain[len(chain)-1].CheckSignatureFrom(root) == nil {
				fp := Fingerprint(root)
				uses[fp] = append(uses[fp], o.String())
			}
		}
	}
	return uses, nil
}

// AddRoots adds the roots in a file to a directory's trust bundle, skipping duplicates.
func AddRoots(ctx context.Context, dir, file string, now time.Time) ([]Root, error) {
	more, err := ReadCerts(file)
	if err != nil {
		return nil, err
	}
	for _, c := range more {
		switch {
		case !c.IsCA:
			return nil, badFile(file, "give the ca/root.crt or the bundle.crt of the other authority", "%s is not an authority's certificate", clip.Input(c.Subject.CommonName))
		case c.CheckSignatureFrom(c) != nil:
			return nil, badFile(file, "give its root", "%s is an intermediate, and a trust bundle holds roots", clip.Input(c.Subject.CommonName))
		case now.After(c.NotAfter):
			return nil, badFile(file, "", "%s expired at %s", clip.Input(c.Subject.CommonName), stamp(c.NotAfter))
		}
	}
	return changeBundle(ctx, dir, now, func(r *run, certs []*x509.Certificate) ([]*x509.Certificate, []Root, error) {
		had := len(certs)
		for _, c := range more {
			if !slices.ContainsFunc(certs, c.Equal) {
				certs = append(certs, c)
			}
		}
		roots, err := r.dir.describe(certs, now)
		for i := had; i < len(roots); i++ {
			roots[i].State = "added"
		}
		return certs, roots, err
	})
}

// RemoveRoot removes a root from the trust bundle in dir. The argument which is a prefix of the
// root's fingerprint, or its full subject. RemoveRoot refuses to remove the last root, the
// directory's own root, or a root that a certificate in the directory still depends on.
func RemoveRoot(ctx context.Context, dir, which string, now time.Time) ([]Root, error) {
	return changeBundle(ctx, dir, now, func(r *run, certs []*x509.Certificate) ([]*x509.Certificate, []Root, error) {
		roots, err := r.dir.describe(certs, now)
		if err != nil {
			return nil, nil, err
		}
		var hits []int
		for i, root := range roots {
			matchesSubject := which != "" && root.Subject == which
			matchesFingerprint := len(which) >= 6 && strings.HasPrefix(root.Fingerprint, strings.ToLower(which))
			if matchesSubject || matchesFingerprint {
				hits = append(hits, i)
			}
		}
		if len(hits) != 1 {
			return nil, nil, usage("tidal certs bundle show lists them; give at least 6 digits of a fingerprint", "%d roots in the bundle match %q", len(hits), clip.Input(which))
		}
		i := hits[0]
		path := r.dir.join(bundleFile)
		switch {
		case len(certs) == 1:
			return nil, nil, refusedTrust(path, "it is the only root, and an empty bundle trusts no peer")
		case len(roots[i].Use) > 0:
			return nil, nil, refusedTrust(path, "the certificates of %s were signed under it", strings.Join(roots[i].Use, ", "))
		case r.ca.root != nil && certs[i].Equal(r.ca.root):
			return nil, nil, refusedTrust(path, "it is the root of the authority that signs here")
		}
		roots[i].State = "removed"
		return slices.Delete(certs, i, i+1), roots, nil
	})
}

func refusedTrust(path, format string, args ...any) error {
	return refusal("make certificates under another authority first", "%s: the root stays: %s", path, fmt.Sprintf(format, args...))
}

// bundleChange adds roots to a trust bundle or removes some. It returns the new bundle, and the
// list to show to the user.
type bundleChange func(r *run, certs []*x509.Certificate) ([]*x509.Certificate, []Root, error)

func changeBundle(ctx context.Context, dir string, now time.Time, change bundleChange) ([]Root, error) {
	r := newRun(ctx, directory{path: dir}, Plan{}, now)
	var roots []Root
	_, err := r.work(func() error {
		certs, err := ReadCerts(r.dir.join(bundleFile))
		if err != nil {
			return err
		}
		if r.ca.root, _, err = r.caCert(rootCert, rootKeyFile); err != nil {
			return err
		}
		had := len(certs)
		next, listed, err := change(r, certs)
		if err != nil {
			return err
		}
		roots = listed
		if len(next) != had {
			return r.rewriteBundle(next)
		}
		return nil
	})
	return roots, err
}

// rewriteBundle queues the replacement of the roots in the existing trust bundle.
func (r *run) rewriteBundle(roots []*x509.Certificate) error {
	content, err := withOtherBlocksOf(r.dir.join(bundleFile), roots)
	if err != nil {
		return err
	}
	r.writes = append(r.writes, write{path: bundleFile, mode: certMode, data: content})
	return nil
}
