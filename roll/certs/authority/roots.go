package authority

import (
	"crypto/x509"
	"fmt"
	"os"
	"path/filepath"
	"slices"

	"tidal/node/api"
	"tidal/node/kit/fault"
	"tidal/pki"
	"tidal/pki/certrules"
)

// ownRoots returns the roots of a directory's authorities: two during a rotation.
func ownRoots(dir string) (roots []*x509.Certificate) {
	for _, folder := range []string{"ca", "ca-old", "ca-next"} {
		if root, err := pki.ReadCert(filepath.Join(dir, folder, "root.crt")); err == nil {
			roots = append(roots, root)
		}
	}
	return roots
}

// HasRoot reports whether a directory has the authority of a root, given as its fingerprint.
func HasRoot(dir, fingerprint string) bool {
	return slices.ContainsFunc(ownRoots(dir), func(root *x509.Certificate) bool { return pki.Fingerprint(root) == fingerprint })
}

// LostRoots returns the roots in a directory's bundle that tidal has made for its cluster, and whose authorities it lacks.
func LostRoots(dir string) []*x509.Certificate {
	own := ownRoots(dir)
	text, _ := pki.PublicPEM(BundleFile(dir)) // connecting has reported a damaged bundle
	return slices.DeleteFunc(ParseCerts(certrules.DecodePEM(text)), func(root *x509.Certificate) bool {
		return len(own) == 0 || certrules.SignsFor(root) != certrules.SignsFor(own[0]) || slices.ContainsFunc(own, root.Equal)
	})
}

// signedIn reports whether a record is signed by a root of a directory, or by a lost one that the directory trusts.
func signedIn(dir string, s *api.SignedTrust) bool {
	return slices.ContainsFunc(append(ownRoots(dir), LostRoots(dir)...), func(root *x509.Certificate) bool {
		return root.CheckSignature(x509.ECDSAWithSHA256, s.Message(), s.Signature) == nil
	})
}

// IssuersRoot returns the root under which a record's issuers sign, or nil.
func IssuersRoot(t *api.Trust) *x509.Certificate {
	issuers := ParseCerts(t.Issuers)
	for _, root := range ParseCerts(t.Roots) {
		if len(issuers) > 0 && issuers[0].CheckSignatureFrom(root) == nil {
			return root
		}
	}
	return nil
}

// Unrecorded reports whether the cluster has automatic certificates, and its record lacks the directory's active root.
// The nodes trust such a root only if an operator has added it, after the loss of the authority.
func (d *Draft) Unrecorded() bool {
	own := ownRoots(d.dir)
	return d.Registry.Trust != nil && len(own) > 0 && !slices.ContainsFunc(ParseCerts(d.Current.Roots), own[0].Equal)
}

// refuseUnrecorded keeps a new root from signing the issuers outside a rotation, which would cut the clients off.
func (d *Draft) refuseUnrecorded() error {
	if !d.Unrecorded() {
		return nil
	}
	return fault.WithHint(fault.WithCode(fault.Refused, fmt.Errorf("the cluster's trust record lacks the root in %s", d.dir)),
		"name the directory of this cluster's authority; if that is lost, `tidal certs rotate --dir "+d.dir+"` moves the cluster to this one")
}

// RootKeyFile returns the path of the key of a directory's active root.
func RootKeyFile(dir string) string { return filepath.Join(dir, "ca", "root.key") }

// HasRootKey reports whether that key is in the directory, which it need not be for a renewal.
func HasRootKey(dir string) bool {
	_, err := os.Stat(RootKeyFile(dir))
	return err == nil
}
