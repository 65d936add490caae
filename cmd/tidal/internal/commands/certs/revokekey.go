package certs

import (
	"context"
	"crypto/x509"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"tidal/node/api"
	"tidal/node/client"
	"tidal/node/kit/fault"
	"tidal/pki"
	"tidal/pki/certrules"
	"tidal/roll/certs/authority"
	"tidal/roll/contexts"
)

// keyLevel is the feature level from which a cluster stores revoked keys.
const keyLevel = 3

// renewingDir returns the certificate directory in which a certificate would be renewed. Its first
// choice is given, the value of --dir. Next is the certificate directory that contains file, and
// last the one with the trust bundle of t. It returns "" if there is none on this machine.
func renewingDir(given, file string, t contexts.Target) (string, error) {
	if given != "" {
		_, err := pki.ReadCert(authority.RootFile(given))
		return given, fault.WithHint(err, "name the directory from tidal certs gen, which contains the authority")
	}
	if _, err := os.Stat(file); err == nil {
		if dir := filepath.Join(filepath.Dir(file), "..", ".."); authority.IsIn(dir) {
			return dir, nil
		}
	}
	return authority.DirectoryOf(t), nil
}

// keyRevocation revokes one certificate, and decides whether to revoke its key too. It records a
// revoked key in the certificate directory, so that the key is never signed again.
type keyRevocation struct {
	a      *app
	cl     *client.Client
	target contexts.Target
	dir    string // "" if there is none
	serial string
	cert   *x509.Certificate // nil if only the serial is known
	force  bool
}

// commit stores a revocation in the cluster. If withKey is set, it also revokes the certificate's
// key and records that in the directory. It refuses if the key would stay valid.
func (k *keyRevocation) commit(ctx context.Context, r *api.Revocation, withKey bool) error {
	var key string
	var level api.ClusterLevel
	var err error
	if withKey {
		if key, err = k.key(ctx); err != nil {
			return err
		}
	}
	if key != "" {
		if level, err = k.cl.Level(ctx); err != nil {
			return fmt.Errorf("ask for the feature level: %w", err)
		}
	}
	if key != "" && level.Level < keyLevel {
		return fault.WithHint(fault.WithCode(fault.Refused, fmt.Errorf("the key would stay valid, because the feature level is %d", level.Level)),
			"run `tidal cluster finalize` first (it cannot be undone); --serial-only revokes this certificate now, and leaves the key valid")
	}
	r.Key = key

	if err = k.cl.Revoke(ctx, *r); err != nil {
		return fmt.Errorf("revoke %s: %w", r.Serial, err)
	}
	if key == "" {
		return nil
	}

	if k.dir == "" {
		k.a.Notef("note: no directory of certificates has recorded the key: if you have one, run the command again with --dir")
		return nil
	}

	if err = pki.RecordRevoked(ctx, k.dir, []string{key}, time.Now()); err != nil {
		return fmt.Errorf("the revocation is committed, but %s has not recorded the key: %w", k.dir, err)
	}
	k.a.Notef("%s has recorded the key, and never signs it again", k.dir)
	return nil
}

// key returns the fingerprint of the key to revoke, or "" if the serial is enough. It refuses a key
// that is unknown, or that another certificate in use has too.
func (k *keyRevocation) key(ctx context.Context) (string, error) {
	if k.cert != nil && k.cert.IsCA {
		// Never revoke an authority's key. A renewed intermediate keeps its key, and the nodes do
		// not report that key, so it may still be in use.
		return "", nil
	}

	leaves, err := authority.Leaves(k.dir)
	if err != nil {
		return "", err
	}
	inventory, err := authority.ReadInventory(k.dir)
	if err != nil {
		return "", err
	}

	all, err := authority.AskMembers(ctx, k.cl)
	if err != nil {
		return "", fmt.Errorf("list the nodes: %w", err)
	}

	var key string
	var end time.Time
	if k.cert != nil {
		key = certrules.KeyOf(k.cert)
		end = k.cert.NotAfter
	} else if i := slices.IndexFunc(leaves, func(e pki.Entry) bool { return e.Serial == k.serial }); i >= 0 {
		key = leaves[i].Key
		end = leaves[i].NotAfter
	} else if issued, _ := inventory.Find(k.serial); issued.Key != "" {
		key = issued.Key
		end = issued.NotAfter
	} else {
		return k.keyKnownToCluster(ctx, leaves, all)
	}
	return key, k.checkKeyIsUnused(key, end, leaves, all)
}

// keyKnownToCluster is key for a serial of which the directory knows no key. It refuses one that the cluster does not know
// either, because that may be mistyped, and would then revoke nothing.
func (k *keyRevocation) keyKnownToCluster(ctx context.Context, leaves []pki.Entry, all []*authority.Member) (string, error) {
	registry, err := authority.ReadRegistry(ctx, k.cl)
	if err != nil {
		return "", err
	}
	revoked, err := k.cl.Revoked(ctx)
	if err != nil {
		return "", fmt.Errorf("list the revoked certificates: %w", err)
	}

	// The serial of an automatic certificate names its key, so the nodes refuse the key with it.
	digits := keyDigits(k.serial)
	isAutomatic := digits != "" && slices.ContainsFunc(registry.Enrolled, func(e api.Enrolment) bool { return strings.HasPrefix(e.Key, digits) })
	isRepeated := slices.ContainsFunc(revoked, func(r api.Revocation) bool { return r.Serial == k.serial })
	if isAutomatic || isRepeated {
		return "", nil
	}

	for _, m := range all {
		for _, h := range m.Handshakes {
			if h.Serial == k.serial && h.Key != "" {
				return h.Key, k.checkKeyIsUnused(h.Key, h.NotAfter, leaves, all)
			}
		}
	}

	err = fmt.Errorf("neither a directory of certificates nor a running node knows the key of the serial %s", k.serial)
	return "", fault.WithHint(fault.WithCode(fault.Refused, err),
		"check the number, or name the certificate's file or --dir; --serial-only revokes this number as it is, and leaves any key valid")
}

// checkKeyIsUnused refuses a key that another certificate in use has too. end is that of the revoked certificate.
func (k *keyRevocation) checkKeyIsUnused(key string, end time.Time, leaves []pki.Entry, all []*authority.Member) error {
	if user := k.otherUse(key, leaves, all); user != "" {
		return fault.WithHint(fault.WithCode(fault.Refused, fmt.Errorf("the key would stay valid, because %s has the same key", user)),
			"if the key is lost, revoke that certificate; --serial-only revokes this one, and leaves the key valid")
	}
	return k.refuseRenewed(key, end, all)
}

// otherUse looks for another certificate with the given key in the directory, on the nodes, and in
// this command's own credentials. It returns a description of the first one that it finds, or "".
func (k *keyRevocation) otherUse(key string, leaves []pki.Entry, all []*authority.Member) string {
	for _, e := range leaves {
		if e.Key == key && e.Serial != k.serial && e.State != pki.StateRevoked {
			return e.Path
		}
	}
	for _, m := range all {
		servesOtherCertOfKey := m.Answered() && m.Certificates.Key == key && m.Certificates.Serial != k.serial
		if servesOtherCertOfKey && !k.forcesCurrentCert(leaves) {
			return "the certificate of node " + m.Node
		}
	}
	if own, err := pki.ReadCert(k.target.Cert); err == nil && certrules.KeyOf(own) == key && pki.Serial(own) != k.serial {
		return "the client certificate of this command"
	}
	return ""
}

// forcesCurrentCert reports whether the directory's current certificate is being revoked with
// --force. Its key is then revoked even if a node still uses an older certificate for that key.
func (k *keyRevocation) forcesCurrentCert(leaves []pki.Entry) bool {
	return k.force && slices.ContainsFunc(leaves, func(e pki.Entry) bool { return e.Serial == k.serial })
}

// refuseRenewed returns an error if the nodes have seen a later certificate for the same key,
// unless --force is given. Either the owner or a thief may have renewed it, so the operator must
// decide.
func (k *keyRevocation) refuseRenewed(key string, end time.Time, all []*authority.Member) error {
	for _, m := range all {
		for _, h := range m.Handshakes {
			isLaterCertOfKey := h.Key == key && h.Serial != k.serial && h.NotAfter.After(end)
			if isLaterCertOfKey && !k.force {
				return fault.WithHint(fault.WithCode(fault.Refused,
					fmt.Errorf("%s has connected to node %s with a later certificate of the same key, serial %s", h.Identity, m.Node, h.Serial)),
					"--serial-only revokes only the old certificate; --force revokes the key, and so both")
			}
		}
	}
	return nil
}
