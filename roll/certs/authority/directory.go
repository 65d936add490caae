package authority

import (
	"context"
	"crypto/x509"
	"fmt"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"tidal/node/api"
	"tidal/node/kit/fault"
	"tidal/node/kit/files"
	"tidal/node/kit/phrase"
	"tidal/pki"
	"tidal/pki/certrules"
	"tidal/roll/contexts"
)

// RootFile returns the path of a directory's root certificate.
func RootFile(dir string) string { return filepath.Join(dir, "ca", "root.crt") }

// BundleFile returns the path of a directory's trust bundle.
func BundleFile(dir string) string { return filepath.Join(dir, certrules.BundleFile) }

// DirectoryOf returns the directory with a target's bundle if it has an authority, or else "".
func DirectoryOf(t contexts.Target) string {
	if dir := filepath.Dir(t.CA); t.CA != "" && IsIn(dir) {
		return dir
	}
	return ""
}

// IsIn reports whether a directory has an authority.
func IsIn(dir string) bool {
	return files.Exists(RootFile(dir))
}

// NodeFolder returns the directory name, below nodes/, of a node's identity.
func NodeFolder(identity string) (string, bool) {
	_, id, ok := strings.Cut(identity, "/node/")
	if id == pki.AnyNode {
		id = pki.Shared
	}
	return id, ok
}

// Leaves returns the certificates of the nodes and clients in a directory; none for "".
func Leaves(dir string) ([]pki.Entry, error) {
	if dir == "" {
		return nil, nil
	}
	all, err := pki.Survey(dir, time.Now())
	return slices.DeleteFunc(all, func(e pki.Entry) bool { return (e.Kind != "node" && e.Kind != "client") || e.Key == "" }), err
}

// IsRevoked reports whether a list covers a certificate.
func IsRevoked(e *pki.Entry, list []api.Revocation) bool {
	return slices.ContainsFunc(list, func(r api.Revocation) bool { return r.Covers(e.Serial, e.Key) })
}

// LearnRevoked records in a directory the keys of those of its certificates that the cluster refuses. They may have
// been revoked on another machine.
func LearnRevoked(ctx context.Context, cl Cluster, dir string) error {
	list, err := cl.Revoked(ctx)
	if err != nil {
		return fmt.Errorf("list the revoked certificates: %w", err)
	}
	leaves, err := Leaves(dir)
	if err != nil {
		return err
	}
	var keys []string
	for i := range leaves {
		if IsRevoked(&leaves[i], list) {
			keys = append(keys, leaves[i].Key)
		}
	}
	return pki.RecordRevoked(ctx, dir, keys, time.Now())
}

// RecordRevocations copies the revocations that a cluster enforces into its directory. A restore repeats them from there,
// because its backup may be older.
func RecordRevocations(ctx context.Context, cl Cluster, dir string) error {
	list, err := cl.Revoked(ctx)
	if err != nil {
		return fmt.Errorf("list the revoked certificates: %w", err)
	}

	var keys, serials []string
	for _, revocation := range list {
		switch {
		case revocation.Deferred: // A node still needs the key, so the directory must go on signing it.
		case revocation.Key != "":
			keys = append(keys, revocation.Key)
		default:
			serials = append(serials, revocation.Serial)
		}
	}

	if err = pki.RecordRevoked(ctx, dir, keys, time.Now()); err != nil {
		return err
	}
	return pki.RecordRevokedSerials(ctx, dir, serials, time.Now())
}

// IssuedClients returns the identities of the clients that have a certificate in a directory; none for "".
func IssuedClients(dir string) ([]string, error) {
	leaves, err := Leaves(dir)

	var identities []string
	for _, leaf := range leaves {
		if leaf.Kind == "client" && leaf.State != pki.StateRevoked {
			identities = append(identities, leaf.Identity)
		}
	}
	return identities, err
}

// Check returns an error unless a directory has the authority of a cluster. It also gives the directory the
// cluster's revocations, so that it may sign.
func Check(ctx context.Context, cl Cluster, dir string) error {
	all, err := AskMembers(ctx, cl)
	if err != nil {
		return fmt.Errorf("list the nodes: %w", err)
	}
	if err = RefuseOther(dir, all); err != nil {
		return err
	}
	return LearnRevoked(ctx, cl, dir)
}

// RefuseOther returns an error unless the members that have answered trust a directory's root.
func RefuseOther(dir string, all []*Member) error {
	const hint = "name the directory whose authority signed the nodes' certificates; nothing was done"
	root, err := pki.ReadCert(RootFile(dir))
	if err != nil {
		return fault.WithHint(err, hint)
	}
	for _, m := range all {
		if m.Answered() && !m.Trusts(pki.Fingerprint(root)) {
			return fault.WithHint(fault.WithCode(fault.Refused,
				fmt.Errorf("%s is not the authority of this cluster: node %s does not trust its root %q", dir, m.Node, root.Subject.CommonName)), hint)
		}
	}
	return nil
}

// CheckSecret refuses a Kubernetes Secret with a certificate of dir that the cluster would not accept.
func CheckSecret(notes phrase.Notes, dir string, secret pki.Secret, exportsAllNodes bool) error {
	leaves, err := Leaves(dir)
	if err != nil {
		return err
	}

	for _, leaf := range leaves {
		isExportedNode := leaf.Kind == "node" && (exportsAllNodes || leaf.Name == secret.Node)
		isExportedClient := leaf.Kind == "client" && leaf.Name == secret.Client
		isExported := isExportedNode || isExportedClient
		if !isExported || leaf.Problem == "" {
			continue
		}

		// A revoked node is probably gone, and the other nodes still need their Secret.
		if !exportsAllNodes || leaf.State != pki.StateRevoked {
			err = fmt.Errorf("%s would be refused: %s", leaf.Path, leaf.Problem)
			return fault.WithHint(fault.WithCode(fault.Refused, err), leaf.Hint)
		}
		notes.Notef("warning: the Secret holds %s, which would be refused: %s", leaf.Path, leaf.Problem)
	}
	return nil
}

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
	trusted, _ := pki.ReadCerts(BundleFile(dir)) // connecting has reported a damaged bundle
	return slices.DeleteFunc(trusted, func(root *x509.Certificate) bool {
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
	return files.Exists(RootKeyFile(dir))
}
