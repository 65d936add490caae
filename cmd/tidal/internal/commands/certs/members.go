package certs

import (
	"context"
	"fmt"
	"path/filepath"
	"slices"
	"sync"

	"tidal/cmd/tidal/internal/shell"
	"tidal/node/api"
	"tidal/node/client"
	"tidal/pki"
)

// member is a node of a cluster with its answer to a request for its local status.
type member struct {
	api.LocalStatus // only Node is set unless the node has answered

	address string // "" if the node is down
	err     error  // of the request
}

// answered reports whether the node has reported its certificates.
func (m *member) answered() bool { return m.Certificates != nil }

// silence describes a live node that has not reported its certificates.
func (m *member) silence() string {
	if m.err != nil {
		return fmt.Sprintf("node %s cannot be asked: %v", m.Node, m.err)
	}
	return "node " + m.Node + " has no certificates: this is a plaintext cluster"
}

func (m *member) trusts(root string) bool {
	return slices.ContainsFunc(m.Certificates.Roots, func(r api.Root) bool { return r.Fingerprint == root })
}

// folder returns the name of the node's folder below nodes/.
func (m *member) folder() string {
	folder, _ := nodeIn(m.Certificates.Identity)
	return folder
}

// askMembers returns every member, with the local status of the live ones.
func askMembers(ctx context.Context, cl *client.Client) ([]*member, error) {
	s, err := cl.Status(ctx)
	if err != nil {
		return nil, err
	}
	all := make([]*member, len(s.Members))
	var asking sync.WaitGroup
	for i, record := range s.Members {
		m := &member{}
		all[i] = m
		asking.Go(func() {
			if record.Lease != nil && record.Live {
				m.address = record.Lease.Address
				m.LocalStatus, m.err = cl.LocalStatus(ctx, m.address)
			}
			m.Node = record.Node
		})
	}
	asking.Wait()
	return all, nil
}

func statuses(all []*member) []*api.LocalStatus {
	out := make([]*api.LocalStatus, 0, len(all))
	for _, m := range all {
		out = append(out, &m.LocalStatus)
	}
	return out
}

func rootFile(dir string) string   { return filepath.Join(dir, "ca", "root.crt") }
func bundleFile(dir string) string { return filepath.Join(dir, "bundle.crt") }

// CheckAuthority returns an error unless a directory has the authority of a cluster. It also gives the directory the
// cluster's revocations, so that it may sign.
func CheckAuthority(ctx context.Context, cl *client.Client, dir string) error {
	all, err := askMembers(ctx, cl)
	if err != nil {
		return fmt.Errorf("list the nodes: %w", err)
	}
	if err = refuseOtherAuthority(dir, all); err != nil {
		return err
	}
	return learnRevoked(ctx, cl, dir)
}

// refuseOtherAuthority returns an error unless the members that have answered trust a directory's root.
func refuseOtherAuthority(dir string, all []*member) error {
	const hint = "name the directory whose authority signed the nodes' certificates; nothing was done"
	root, err := pki.ReadCert(rootFile(dir))
	if err != nil {
		return shell.WithHint(err, hint)
	}
	for _, m := range all {
		if m.answered() && !m.trusts(pki.Fingerprint(root)) {
			return shell.WithHint(shell.WithCode(shell.ExitRefused,
				fmt.Errorf("%s is not the authority of this cluster: node %s does not trust its root %q", dir, m.Node, root.Subject.CommonName)), hint)
		}
	}
	return nil
}
