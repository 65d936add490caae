package authority

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"tidal/node/api"
	"tidal/node/client"
	"tidal/node/kit/fault"
	"tidal/node/kit/phrase"
	"tidal/node/kit/shelltext"
	"tidal/pki"
	"tidal/pki/certrules"
)

// Courier delivers the public files of a directory to nodes, through their API.
type Courier struct {
	Cluster Cluster
	Dir     string
}

// send updates m with the node's answer.
func (c Courier) send(ctx context.Context, m *Member, d api.Delivery) error {
	inUse, err := c.Cluster.DeliverCerts(ctx, m.Address, d)
	if err == nil {
		m.Certificates = &inUse
	}
	return err
}

func (c Courier) sendBundle(ctx context.Context, m *Member) error {
	text, err := pki.PublicPEM(BundleFile(c.Dir))
	if err != nil {
		return err
	}
	return c.send(ctx, m, api.Delivery{Bundle: string(text)})
}

// bundleChange compares the directory's bundle with the roots that a node trusts.
func (c Courier) bundleChange(m *Member) (adds bool, drops []api.Root, _ error) {
	roots, err := pki.Bundle(c.Dir, time.Now())
	if err != nil {
		return false, nil, err
	}
	drops = slices.DeleteFunc(slices.Clone(m.Certificates.Roots), func(has api.Root) bool {
		return slices.ContainsFunc(roots, func(r pki.Root) bool { return r.Fingerprint == has.Fingerprint })
	})
	return slices.ContainsFunc(roots, func(r pki.Root) bool { return !m.Trusts(r.Fingerprint) }), drops, nil
}

// Bundle delivers the trust bundle if it differs from the node's, and reports whether it did. It refuses to take a
// root from the node unless mayDrop accepts it: that would lock out the root's clients.
func (c Courier) Bundle(ctx context.Context, m *Member, mayDrop func(root string) bool) (sent bool, _ error) {
	adds, drops, err := c.bundleChange(m)
	if err != nil || (!adds && len(drops) == 0) {
		return false, err
	}
	for _, root := range drops {
		if !mayDrop(root.Fingerprint) {
			return false, fmt.Errorf("it trusts the root %q, which %s lacks (tidal certs bundle add keeps it, and tidal certs renew --force drops it)", root.Subject, BundleFile(c.Dir))
		}
	}
	return true, c.sendBundle(ctx, m)
}

// Certificate delivers a node's certificate if it differs from the one in use, and reports whether it did.
func (c Courier) Certificate(ctx context.Context, m *Member) (sent bool, _ error) {
	path := pki.NodeFiles(c.Dir, m.Folder()).Cert
	leaf, err := pki.ReadCert(path)
	switch has := m.Certificates; {
	case err != nil || pki.Serial(leaf) == has.Serial:
		return false, err
	case has.Key != certrules.KeyOf(leaf):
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

// DeliverAll gives every member the directory's bundle, and then its certificate: a node must not present a certificate
// that another does not trust yet. It fails while a member could not start from its configured files.
func (c Courier) DeliverAll(ctx context.Context, notes phrase.Notes, mayDrop func(root string) bool) error {
	all, err := AskMembers(ctx, c.Cluster)
	if err != nil {
		return fmt.Errorf("list the nodes: %w", err)
	}
	var failed []string
	all = slices.DeleteFunc(all, func(m *Member) bool {
		if m.Address == "" {
			failed = append(failed, "node "+m.Node+" is down")
		} else if !m.Answered() {
			failed = append(failed, m.Silence())
		}
		return !m.Answered()
	})

	hasChanged := map[string]bool{} // by node
	pass := func(what string, deliver func(*Member) (bool, error)) {
		for _, m := range all {
			if sent, sendErr := deliver(m); sendErr != nil {
				failed = append(failed, fmt.Sprintf("node %s did not get %s: %v", m.Node, what, sendErr))
			} else if sent {
				hasChanged[m.Node] = true
				notes.Notef("node %s uses %s", m.Node, what)
			}
		}
	}

	pass("the new bundle", func(m *Member) (bool, error) { return c.Bundle(ctx, m, mayDrop) })
	pass("its new certificate", func(m *Member) (bool, error) { return c.Certificate(ctx, m) })

	var toCopy []string
	for _, m := range all {
		outdatedBefore := len(m.Certificates.OutdatedFiles())
		if err = c.UpdateConfigured(ctx, m); err != nil {
			failed = append(failed, fmt.Sprintf("node %s was not asked to update its configured files: %v", m.Node, err))
		}
		if len(m.Certificates.OutdatedFiles()) < outdatedBefore {
			hasChanged[m.Node] = true
			notes.Notef("node %s has updated its configured files", m.Node)
		}

		if hasChanged[m.Node] || len(m.Certificates.Configured) > 0 {
			toCopy = append(toCopy, c.FilesToCopy(m)...)
		}
	}

	switch {
	case len(failed) > 0:
		return fault.WithHint(fault.WithCode(fault.Failed, errors.New(strings.Join(append(failed, toCopy...), "\n"))),
			"run the command again when these nodes can take their files, or copy the files from "+c.Dir+" by hand")
	case len(toCopy) > 0:
		return fault.WithHint(fault.WithCode(fault.Degraded, errors.New(strings.Join(toCopy, "\n"))),
			"the nodes serve their current certificates, but would lose them with their data directories: copy these files, and run the command again")
	case len(hasChanged) == 0:
		notes.Notef("no node needs a delivery from %s", c.Dir)
	}
	return nil
}

// Reloaded is one node's answer to a reload.
type Reloaded struct {
	Node string `json:"node"`
	*api.Certificates
	Error string `json:"error,omitempty"` // set if the request failed
}

// Reload makes the named nodes, or else all nodes, read their files again. It returns their answers, and a line for each
// node that has failed.
func Reload(ctx context.Context, cl *client.Client, names []string) (all []Reloaded, wrong []string, _ error) {
	if len(names) == 0 {
		nodes, err := cl.Nodes(ctx)
		if err != nil {
			return nil, nil, fmt.Errorf("list the nodes: %w", err)
		}
		for _, n := range nodes {
			names = append(names, n.Node)
		}
	}

	for _, name := range names {
		one := Reloaded{Node: name}
		report, err := cl.ReloadCerts(ctx, name)
		switch {
		case err != nil:
			one.Error = err.Error()
			wrong = append(wrong, name+": "+one.Error)
		case report.Certificates == nil:
			one.Error = "the node reports no certificates"
			wrong = append(wrong, name+": "+one.Error)
		case report.Certificates.Problem != "":
			wrong = append(wrong, name+": "+report.Certificates.Problem)
		}
		one.Certificates = report.Certificates
		all = append(all, one)
	}
	return all, wrong, nil
}

// UpdateConfigured has a member write the certificates in use into its outdated configured files. It
// does nothing unless the member has the directory's bundle, which it sends once more for that purpose.
func (c Courier) UpdateConfigured(ctx context.Context, m *Member) error {
	if len(m.Certificates.OutdatedFiles()) == 0 {
		return nil
	}
	adds, drops, err := c.bundleChange(m)
	if err != nil || adds || len(drops) > 0 {
		return err
	}
	return c.sendBundle(ctx, m)
}

// FilesToCopy says which files the operator must copy before a member can start on an empty data directory.
func (c Courier) FilesToCopy(m *Member) []string {
	sources := map[string]string{
		api.SettingCert: shelltext.Quote(pki.NodeFiles(c.Dir, m.Folder()).Cert),
		api.SettingCA:   shelltext.Quote(BundleFile(c.Dir)),
	}
	if len(m.Certificates.Configured) == 0 {
		return []string{fmt.Sprintf("node %s does not report whether its configured files are current: copy %s over its %s, and %s over its %s",
			m.Node, sources[api.SettingCert], api.SettingCert, sources[api.SettingCA], api.SettingCA)}
	}

	var steps []string
	if problem := m.Certificates.Problem; problem != "" {
		steps = append(steps, fmt.Sprintf("node %s could not start from its configured files: %s", m.Node, problem))
	}
	for _, file := range m.Certificates.OutdatedFiles() {
		step := fmt.Sprintf("node %s has an outdated %s: copy %s to %s on that node", m.Node, file.Setting, sources[file.Setting], shelltext.Quote(file.Path))
		if file.Problem != "" {
			step += " (the node cannot write it: " + file.Problem + ")"
		}
		steps = append(steps, step)
	}
	return steps
}
