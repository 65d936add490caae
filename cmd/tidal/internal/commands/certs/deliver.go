package certs

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"tidal/cmd/tidal/internal/shell"
	"tidal/node/api"
	"tidal/node/client"
	"tidal/pki"
)

// courier delivers the public files of a directory to nodes, through their API.
type courier struct {
	cl  *client.Client
	dir string
}

func (c courier) send(ctx context.Context, m *member, d api.Delivery) error {
	_, err := c.cl.DeliverCerts(ctx, m.address, d)
	if api.CodeOf(err) == api.CodeNotFound {
		return errors.New("its release takes no deliveries")
	}
	return err
}

// bundleChange compares the directory's bundle with the roots that a node trusts.
func (c courier) bundleChange(m *member) (adds bool, drops []api.Root, _ error) {
	roots, err := pki.Bundle(c.dir, time.Now())
	if err != nil {
		return false, nil, err
	}
	drops = slices.DeleteFunc(slices.Clone(m.Certificates.Roots), func(has api.Root) bool {
		return slices.ContainsFunc(roots, func(r pki.Root) bool { return r.Fingerprint == has.Fingerprint })
	})
	return slices.ContainsFunc(roots, func(r pki.Root) bool { return !m.trusts(r.Fingerprint) }), drops, nil
}

// bundle delivers the trust bundle if it differs from the node's, and reports whether it did. It refuses to take a
// root from the node unless mayDrop accepts it: that would lock out the root's clients.
func (c courier) bundle(ctx context.Context, m *member, mayDrop func(root string) bool) (sent bool, _ error) {
	adds, drops, err := c.bundleChange(m)
	if err != nil || !adds && len(drops) == 0 {
		return false, err
	}
	for _, root := range drops {
		if !mayDrop(root.Fingerprint) {
			return false, fmt.Errorf("it trusts the root %q, which %s lacks (tidal certs bundle add keeps it, and tidal certs renew --force drops it)", root.Subject, bundleFile(c.dir))
		}
	}
	text, err := pki.PublicPEM(bundleFile(c.dir))
	if err != nil {
		return false, err
	}
	return true, c.send(ctx, m, api.Delivery{Bundle: string(text)})
}

// certificate delivers a node's certificate if it differs from the one in use, and reports whether it did.
func (c courier) certificate(ctx context.Context, m *member) (sent bool, _ error) {
	path := pki.NodeFiles(c.dir, m.folder()).Cert
	leaf, err := pki.ReadCert(path)
	switch has := m.Certificates; {
	case err != nil || pki.Serial(leaf) == has.Serial:
		return false, err
	case has.Key != "" && has.Key != keyOf(leaf):
		return false, fmt.Errorf("%s is for another key, and keys are not sent: copy tls.key with it", path)
	case leaf.NotBefore.Before(has.NotBefore):
		return false, fmt.Errorf("%s is older than the certificate in use", path)
	}
	text, err := pki.PublicPEM(path)
	if err != nil {
		return false, err
	}
	return true, c.send(ctx, m, api.Delivery{Chain: string(text)})
}

// deliverAll gives every member the directory's bundle, and then its certificate: a node must not present a certificate
// that another does not trust yet.
func (a *app) deliverAll(ctx context.Context, c courier, mayDrop func(root string) bool) error {
	all, err := askMembers(ctx, c.cl)
	if err != nil {
		return fmt.Errorf("list the nodes: %w", err)
	}
	var failed []string
	all = slices.DeleteFunc(all, func(m *member) bool {
		if m.address == "" {
			failed = append(failed, "node "+m.Node+" is down")
		} else if !m.answered() {
			failed = append(failed, m.silence())
		}
		return !m.answered()
	})
	count := 0
	pass := func(what string, deliver func(*member) (bool, error)) {
		for _, m := range all {
			if sent, sendErr := deliver(m); sendErr != nil {
				failed = append(failed, fmt.Sprintf("node %s did not get %s: %v", m.Node, what, sendErr))
			} else if sent {
				count++
				a.Notef("node %s uses %s", m.Node, what)
			}
		}
	}
	pass("the new bundle", func(m *member) (bool, error) { return c.bundle(ctx, m, mayDrop) })
	pass("its new certificate", func(m *member) (bool, error) { return c.certificate(ctx, m) })
	if len(failed) > 0 {
		return shell.WithHint(shell.WithCode(shell.ExitFailed, errors.New(strings.Join(failed, "\n"))),
			"run the command again when these nodes can take their files, or copy the files from "+c.dir+" by hand")
	}
	if count == 0 {
		a.Notef("every node uses the files in %s", c.dir)
	}
	return nil
}
