package pki

import (
	"bytes"
	"context"
	"crypto/x509"
	"encoding/hex"
	"errors"
	"io/fs"
	"os"
	"slices"
	"strings"
	"time"

	"tidal/node/kit/fault"
	"tidal/node/kit/files"
)

// Folders of the authorities during a rotation.
const (
	caDir   = "ca"
	nextDir = "ca-next" // the new authority, before the switch
	oldDir  = "ca-old"  // the old authority, from the switch until it is retired

	retiredPrefix = "ca-retired-" // followed by the start of the root's fingerprint
)

// Rotation describes the replacement of one authority by another.
//
// A rotation has three steps, so that nodes trust each other throughout. StartRotation adds the new
// root to the trust bundle, SwitchAuthority reissues the certificates under it, and EndTrust
// removes the old root. These functions change only the directory. The caller must bring the files
// to all nodes before it takes the next step.
type Rotation struct {
	Old, New string // fingerprints of the roots
	// NewIssuerSerial is the serial number of the new intermediate.
	NewIssuerSerial string
	// HasBridge means that the old root has cross-signed the new one; see CrossSign.
	HasBridge bool
	oldKey    []byte // key ids of the intermediates
	newKey    []byte
}

// rotating is a run that performs one step of a rotation.
type rotating struct {
	*run
	old, next authority
	switched  bool     // the new authority is in caDir, the old one in oldDir
	domains   []string // additional domains that the new authority may sign for
}

// StartRotation creates a new authority with the name constraints of the active one, and adds its
// root to the trust bundle. It is idempotent.
func StartRotation(ctx context.Context, dir string, now time.Time) (Rotation, error) {
	return rotate(ctx, directory{path: dir}, now, (*rotating).start)
}

// StartWiderRotation is like StartRotation, but the new authority may also sign for the given
// domains. It fails if the new authority already exists and its name constraints do not permit
// those domains.
func StartWiderRotation(ctx context.Context, dir string, domains []string, now time.Time) (Rotation, error) {
	names, err := parseNames(domains)
	if err != nil {
		return Rotation{}, err
	}
	return rotate(ctx, directory{path: dir}, now, func(r *rotating) error {
		for _, n := range names {
			if n.DNS != "" {
				r.domains = append(r.domains, strings.TrimPrefix(n.DNS, "*."))
			}
			if r.next.root != nil && !permits(r.next.root, n) {
				return refusal("complete this rotation, or roll it back, and rotate again",
					"the new authority exists, and may not sign for %s", n)
			}
		}
		return r.start()
	})
}

func (r *rotating) start() error {
	if r.switched {
		return nil // the rotation is past this step
	}
	if err := r.prepareNext(); err != nil {
		return err
	}
	return r.trust(r.old.root, r.next.root)
}

// SwitchAuthority activates the new authority, and uses it to reissue every certificate that still
// comes from another one. The private keys stay the same, and the old authority's files are kept.
func SwitchAuthority(ctx context.Context, dir string, now time.Time) (Rotation, error) {
	return rotate(ctx, directory{path: dir}, now, (*rotating).takeOver)
}

func (r *rotating) takeOver() error {
	if err := r.checkStarted(); err != nil {
		return err
	}
	if !r.switched {
		if err := r.swap(oldDir, nextDir); err != nil {
			return err
		}
	}
	return r.reissueAll(r.next)
}

// EndTrust takes the old root out of the trust bundle.
func EndTrust(ctx context.Context, dir string, now time.Time) (Rotation, error) {
	return rotate(ctx, directory{path: dir}, now, (*rotating).end)
}

func (r *rotating) end() error {
	if !r.switched {
		return noRotation(r.dir.path)
	}
	return r.trust(r.next.root)
}

// UndoRotation reactivates the old authority and reissues the certificates that the new one signed.
// The trust bundle keeps both roots.
func UndoRotation(ctx context.Context, dir string, now time.Time) (Rotation, error) {
	return rotate(ctx, directory{path: dir}, now, func(r *rotating) error {
		if err := r.checkStarted(); err != nil {
			return err
		}
		if r.switched {
			if err := r.swap(nextDir, oldDir); err != nil {
				return err
			}
		}
		return r.reissueAll(r.old)
	})
}

// EndUndo takes the new root out of the trust bundle.
func EndUndo(ctx context.Context, dir string, now time.Time) (Rotation, error) {
	return rotate(ctx, directory{path: dir}, now, func(r *rotating) error {
		if err := r.checkStarted(); err != nil {
			return err
		}
		if r.switched {
			return noRotation(dir)
		}
		return r.trust(r.old.root)
	})
}

// RotationIn returns the rotation in progress in a directory. Without one, the error wraps
// fs.ErrNotExist.
func RotationIn(ctx context.Context, dir string, now time.Time) (Rotation, error) {
	return rotate(ctx, directory{path: dir}, now, (*rotating).checkStarted)
}

// checkStarted returns an error unless the new authority is complete. A start that was killed may
// have written only its root.
func (r *rotating) checkStarted() error {
	if r.next.root == nil {
		return noRotation(r.dir.path)
	}
	if r.next.inter == nil {
		return badFile(r.dir.join(nextDir+"/intermediate.crt"), "put it back if it was removed, and run tidal certs rotate again", "is missing")
	}
	return nil
}

// RetireAuthority renames the inactive authority's folder, if any, to ca-retired-FINGERPRINT and
// returns that path. Call it once no node trusts that authority.
func RetireAuthority(dir string) (string, error) {
	d := directory{path: dir}
	held, err := lock(dir)
	if err != nil {
		return "", err
	}
	defer held.Close() //nolint:errcheck // only locked
	for _, from := range []string{oldDir, nextDir} {
		there, err := d.exists(from + "/root.crt")
		if err != nil {
			return "", err
		}
		if !there {
			continue
		}
		certs, err := ReadCerts(d.join(from + "/root.crt"))
		if err != nil {
			return "", err
		}
		to := retiredPrefix + Fingerprint(certs[0])[:16]
		return d.join(to), d.rename(from, to)
	}
	return "", nil
}

func noRotation(dir string) error {
	return &Error{
		Code:    fault.Config,
		Err:     fs.ErrNotExist,
		Message: dir + ": no rotation of the authority is under way here",
		Hint:    "tidal certs rotate begins one; is this the directory in which it began?",
	}
}

// rotate completes an interrupted swap, reads both authorities and runs one step.
func rotate(ctx context.Context, d directory, now time.Time, step func(*rotating) error) (Rotation, error) {
	if err := d.completeSwap(); err != nil {
		return Rotation{}, err
	}
	cluster, err := clusterOf(d.path, "")
	if err != nil {
		return Rotation{}, err
	}
	r := &rotating{run: newRun(ctx, d, Plan{Cluster: cluster}, now)}
	_, err = r.work(r.prepareRoot, r.prepareIntermediate, r.readBoth, func() error { return step(r) })
	if err != nil {
		return Rotation{}, err
	}

	newFolder := nextDir
	if r.switched {
		newFolder = caDir
	}
	hasBridge, err := d.exists(newFolder + "/" + bridgeFile)
	if err != nil {
		return Rotation{}, err
	}
	return Rotation{
		Old:             Fingerprint(r.old.root),
		New:             Fingerprint(r.next.root),
		NewIssuerSerial: Serial(r.next.inter),
		HasBridge:       hasBridge,
		oldKey:          r.old.inter.SubjectKeyId,
		newKey:          r.next.inter.SubjectKeyId,
	}, nil
}

// completeSwap restores the ca folder if rotating.swap was interrupted between its two renames.
func (d directory) completeSwap() error {
	held, err := lock(d.path) // The lock ensures that no other process is in the middle of a swap.
	if err != nil {
		return err
	}
	defer held.Close() //nolint:errcheck // only locked
	there, err := d.exists(caDir)
	if err != nil || there {
		return err
	}
	old, err1 := d.exists(oldDir)
	next, err2 := d.exists(nextDir)
	if err = errors.Join(err1, err2); err != nil {
		return err
	}
	if !old || !next {
		return nil
	}
	// It does not matter which authority becomes active here, because the step that follows swaps
	// the two again if necessary.
	return d.rename(nextDir, caDir)
}

func (d directory) rename(from, to string) error {
	if err := os.Rename(d.join(from), d.join(to)); err != nil {
		return fileError(d.join(from), err)
	}
	if err := files.SyncDir(d.path); err != nil {
		return fileError(d.path, err)
	}
	return d.afterWrite(to)
}

// swap renames the active authority's folder to moveTo, and activates the authority in the folder
// takeFrom.
func (r *rotating) swap(moveTo, takeFrom string) error {
	if err := r.dir.rename(caDir, moveTo); err != nil {
		return err
	}
	r.switched = !r.switched
	return r.dir.rename(takeFrom, caDir)
}

// readBoth loads the old and the new authority, and detects which is active.
func (r *rotating) readBoth() error {
	old, err := r.readInactive(oldDir)
	if err != nil {
		return err
	}
	if old.root != nil {
		if old.inter == nil {
			return badFile(r.dir.join(oldDir+"/intermediate.crt"), "put it back", "is missing")
		}
		r.old = old
		r.next = r.ca
		r.switched = true
		return nil
	}
	r.old = r.ca
	r.next, err = r.readInactive(nextDir)
	return err
}

// readInactive reads the authority in a folder. Missing files leave its fields nil.
func (r *rotating) readInactive(folder string) (authority, error) {
	var a authority
	var err error
	if a.root, a.rootKey, err = r.caCert(folder+"/root.crt", folder+"/root.key"); err != nil {
		return a, err
	}
	a.inter, a.interKey, err = r.caCert(folder+"/intermediate.crt", folder+"/intermediate.key")
	return a, err
}

// prepareNext creates the missing files of the new authority.
func (r *rotating) prepareNext() error {
	var err error
	if r.next.root == nil {
		if r.next.rootKey, err = r.keyOrNew(nextDir + "/root.key"); err != nil {
			return err
		}
		if r.next.root, err = newRoot(r.ctx, r.plan.Cluster, r.next.rootKey, scope{predecessor: r.old.root, leaves: []leaf{{within: r.domains}}}, r.now); err != nil {
			return err
		}
		r.addSigned("root", "", nextDir+"/root.crt", r.next.root)
	}
	if r.next.inter != nil {
		return nil
	}
	if r.next.rootKey == nil {
		return badFile(r.dir.join(nextDir+"/root.key"), "delete "+r.dir.join(nextDir)+" and begin again", "is missing, and it signs the intermediate")
	}
	if r.next.interKey, err = r.keyOrNew(nextDir + "/intermediate.key"); err != nil {
		return err
	}
	if r.next.inter, err = newIntermediate(r.ctx, r.plan.Cluster, r.next.interKey, &r.next, r.now); err != nil {
		return err
	}
	r.addSigned("intermediate", "", nextDir+"/intermediate.crt", r.next.inter)
	return nil
}

// trust adds the given roots to the trust bundle, and removes the rotation's old or new root if it
// is not among them. Unrelated roots are kept.
func (r *rotating) trust(roots ...*x509.Certificate) error {
	certs, err := ReadCerts(r.dir.join(bundleFile))
	if err != nil {
		return err
	}
	want := slices.DeleteFunc(slices.Clone(certs), func(c *x509.Certificate) bool {
		ours := c.Equal(r.old.root) || c.Equal(r.next.root)
		return ours && !slices.ContainsFunc(roots, c.Equal)
	})
	for _, c := range roots {
		if !slices.ContainsFunc(want, c.Equal) {
			want = append(want, c)
		}
	}
	if !slices.EqualFunc(certs, want, (*x509.Certificate).Equal) {
		return r.rewriteBundle(want)
	}
	return nil
}

// reissueAll uses the given authority to reissue every certificate that comes from another one. It
// skips certificates whose keys are revoked.
func (r *rotating) reissueAll(by authority) error {
	all, err := r.dir.leaves()
	if err != nil {
		return err
	}

	r.ca = by
	for _, o := range all {
		path := r.dir.join(o.folder() + "/tls.crt")
		p, err := r.pair(o.folder())
		if p.leaf == nil { // errors about the key do not matter: reissuing does not need it
			return err
		}
		c := p.leaf
		if bytes.Equal(c.AuthorityKeyId, by.inter.SubjectKeyId) || r.skipRevoked(o, c) {
			continue
		}
		if by.interKey == nil {
			return badFile(r.dir.join(interKeyFile), "put it back for this run", "is missing, and it signs the certificate of %s", o)
		}
		l, err := leafLike(c, o, r.plan.Cluster, path)
		if err != nil {
			return err
		}
		if l.life, err = r.renewalLife(p); err != nil {
			return err
		}
		next, err := r.issue(l, c.PublicKey)
		if err != nil {
			return err
		}
		r.addSigned(o.kind, o.name, o.folder()+"/tls.crt", next, by.inter)
		r.markRenewed()
	}
	return nil
}

// OldSerials returns the serial numbers of all certificates that the outgoing authority has ever
// issued in dir. The outgoing authority is the old one, or the new one if undo is set.
func (t Rotation) OldSerials(dir string, undo bool) (map[string]bool, error) {
	key := t.oldKey
	if undo {
		key = t.newKey
	}
	signed, err := readLog[serialRecord](directory{path: dir}.join(serialsFile))
	if err != nil {
		return nil, err
	}
	out := map[string]bool{}
	for _, s := range signed {
		if s.Issuer == hex.EncodeToString(key) {
			out[s.Serial] = true
		}
	}
	return out, nil
}
