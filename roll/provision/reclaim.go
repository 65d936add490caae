package provision

import (
	"cmp"
	"context"
	"crypto/x509"
	"errors"
	"fmt"
	"os"
	"path"
	"path/filepath"
	"slices"
	"sync"
	"time"

	"tidal/node/kit/fault"
	"tidal/node/kit/files"
	"tidal/node/kit/poll"
	"tidal/node/kit/shelltext"
	"tidal/pki"
	"tidal/pki/certrules"
	"tidal/roll/certs/authority"
	"tidal/roll/contexts"
)

// Reclaim gives this machine a new authority that the nodes of a running cluster trust, and writes the cluster's
// context. It can be repeated.
func Reclaim(ctx context.Context, o CreateOptions) (Result, error) {
	cr := newCreation(&o)
	if err := cr.chooseContext(); err != nil {
		return Result{}, err
	}

	roots, err := cr.readRoots(ctx)
	if err != nil {
		return Result{}, err
	}
	root, err := cr.makeSuccessor(ctx, roots)
	if err != nil {
		return Result{}, err
	}

	// The nodes get the new root through ssh, because the cluster accepts no certificate of this machine until they
	// trust it.
	if err = onEach(cr.hosts, func(h *host) error { return cr.addRoot(ctx, h, root) }); err != nil {
		return Result{}, err
	}
	if _, err = contexts.WriteContext(cr.contexts, cr.name, cr.context); err != nil {
		return Result{}, err
	}
	if err = cr.awaitTrust(ctx, root, o.Timeout); err != nil {
		return Result{}, err
	}

	cr.Notef("context %[1]s is the admin of the cluster, and %[2]s has the new authority's keys: keep it private, and keep a copy. Next:\n"+
		"  1. Run `tidal certs rotate --cluster %[1]s`. Until it ends, the cluster also trusts the lost authority.\n"+
		"  2. While it waits, give each application that it names a new token: `tidal certs token client NAME=ROLE`.", cr.name, cr.dir)
	return Result{Cluster: cr.name, Automatic: true, Dir: cr.dir, Nodes: o.Hosts.nodes()}, nil
}

// readRoots checks that each host has its node, and returns the roots of their trust records.
func (cr *creation) readRoots(ctx context.Context) (roots []*x509.Certificate, _ error) {
	var reading sync.Mutex
	err := onEach(cr.hosts, func(h *host) error {
		if err := h.inspect(ctx); err != nil {
			return err
		}
		c := &h.found.config
		if c.Node.ID != h.id || c.Cluster.Name != cr.name {
			return fault.WithCode(fault.Refused, fmt.Errorf("%s: %s is not for this node of cluster %s", h, configFile, cr.name))
		}

		bundle := shelltext.Quote(path.Join(absolute(c.TLSDir()), certrules.BundleFile))
		text, err := h.run(ctx, "read its roots", "[ ! -e "+bundle+" ] || cat "+bundle)
		if err != nil {
			return err
		}
		found := authority.ParseCerts(certrules.DecodePEM([]byte(text)))
		if len(found) == 0 {
			return fault.WithHint(fault.WithCode(fault.Refused, fmt.Errorf("%s: the node has no automatic certificate", h)), "docs/reference/certificates.md replaces a lost authority of certificates in files")
		}

		reading.Lock()
		defer reading.Unlock()
		roots = append(roots, found...)
		return h.refuseRelease(authority.KeysLevel)
	})
	return roots, err
}

// makeSuccessor creates an authority for the domains of the cluster's roots, and makes its bundle trust those too.
func (cr *creation) makeSuccessor(ctx context.Context, roots []*x509.Certificate) (*x509.Certificate, error) {
	for _, root := range roots {
		if certrules.SignsFor(root) == cr.name {
			cr.allow = append(cr.allow, root.PermittedDNSDomains...)
			cr.anyName = cr.anyName || len(root.PermittedDNSDomains) == 0
		}
	}
	slices.Sort(cr.allow)
	cr.allow = slices.DeleteFunc(slices.Compact(cr.allow), func(domain string) bool { return domain == "localhost" })

	if err := cr.makeAuthority(ctx); err != nil {
		return nil, err
	}
	root, err := pki.ReadCert(authority.RootFile(cr.dir))
	if err != nil {
		return nil, err
	}

	if slices.ContainsFunc(roots, root.Equal) {
		return nil, fault.WithHint(fault.WithCode(fault.Refused, fmt.Errorf("the cluster's authority is not lost: it is in %s", cr.dir)),
			"`tidal certs rotate` continues an earlier run; if the keys in that directory are lost, name another with --dir")
	}
	if slices.ContainsFunc(roots, func(other *x509.Certificate) bool {
		return certrules.SignsFor(other) == cr.name && !root.NotBefore.After(other.NotBefore)
	}) {
		return nil, fault.WithHint(fault.WithCode(fault.Refused, fmt.Errorf("the authority in %s is older than the cluster's, and the nodes would ignore it", cr.dir)),
			"move that directory away, or name another with --dir")
	}

	file := filepath.Join(cr.dir, "lost.crt")
	if err = files.Replace(file, certrules.EncodePEM(roots...), files.Public); err != nil {
		return nil, fault.WithCode(fault.Config, err)
	}
	_, err = pki.AddRoots(ctx, cr.dir, file, time.Now())
	return root, errors.Join(err, os.Remove(file))
}

// addRoot appends a root to the file from which a node reads the roots that an operator has added, unless it is there.
func (cr *creation) addRoot(ctx context.Context, h *host, root *x509.Certificate) error {
	c := &h.found.config
	file := absolute(cmp.Or(c.TLS.CA, path.Join(c.TLSDir(), certrules.AddedFile)))
	text, err := h.run(ctx, "read its added roots", "[ ! -e "+shelltext.Quote(file)+" ] || sed -n '/BEGIN CERTIFICATE/,/END CERTIFICATE/p' "+shelltext.Quote(file))
	if err != nil {
		return err
	}

	have := authority.ParseCerts(certrules.DecodePEM([]byte(text)))
	if !slices.ContainsFunc(have, root.Equal) {
		if _, err = h.run(ctx, "add the new root", appendScript(file, string(certrules.EncodePEM(root)))); err != nil {
			return err
		}
	}
	cr.progress(h, "has the new root in "+file)
	return nil
}

// appendScript adds lines to a public file, which may be missing.
func appendScript(file, text string) string {
	return fmt.Sprintf(`file=%s
[ -e "$file" ] || install -m 644 /dev/null "$file"
printf '\n%%s' %s >>"$file"
sync "$file"`, shelltext.Quote(file), shelltext.Quote(text))
}

// awaitTrust waits until every live member trusts a root, and fails if a member that is down was left out.
func (cr *creation) awaitTrust(ctx context.Context, root *x509.Certificate, timeout time.Duration) error {
	cl, err := cr.connect(cr.context)
	if err != nil {
		return err
	}
	defer cl.Close()

	var all []*authority.Member
	err = poll.Until(ctx, timeout, readyInterval, func(ctx context.Context) (askErr error) {
		all, askErr = authority.AskMembers(ctx, cl)
		for _, m := range all {
			if m.Address != "" && (!m.Answered() || !m.Trusts(pki.Fingerprint(root))) {
				return fmt.Errorf("node %s does not trust the new root", m.Node)
			}
		}
		return askErr
	})
	if err != nil {
		return fault.WithHint(err, "name all nodes of the cluster; each must run this release")
	}

	for _, m := range all {
		if m.Address == "" && !slices.ContainsFunc(cr.hosts, func(h *host) bool { return h.id == m.Node }) {
			err = fmt.Errorf("context %s is the admin of the cluster, but node %s is down and has not got the new root", cr.name, m.Node)
			return fault.WithHint(fault.WithCode(fault.Degraded, err), "repeat this command with its machine, or remove the node; then run `tidal certs rotate`")
		}
	}
	return nil
}
