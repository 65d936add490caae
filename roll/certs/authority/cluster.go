package authority

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	"tidal/node/api"
	"tidal/node/kit/shelltext"
	"tidal/roll/contexts"
)

// Cluster is a running cluster. client.Client implements it.
type Cluster interface {
	Nodes
	Metadata
}

// Nodes lists the members, and calls single ones.
type Nodes interface {
	Status(ctx context.Context) (api.Status, error)
	FreshStatus(ctx context.Context) (api.Status, error)
	Level(ctx context.Context) (api.ClusterLevel, error)
	LocalStatus(ctx context.Context, endpoint string) (api.LocalStatus, error)
	DeliverCerts(ctx context.Context, endpoint string, d api.Delivery) (api.Certificates, error)
	IssuerKey(ctx context.Context, endpoint string) (api.IssuerKey, error)
}

// Metadata holds the cluster's records of certificates.
type Metadata interface {
	Registry(ctx context.Context) (api.Registry, error)
	PublishTrust(ctx context.Context, t api.SignedTrust) error
	Revoked(ctx context.Context) ([]api.Revocation, error)
	Revoke(ctx context.Context, r api.Revocation) error
	Rotation(ctx context.Context) (api.Rotation, error)
	Rotate(ctx context.Context, r api.Rotation) error
}

// KeysLevel is the feature level from which nodes replace their keys and names, and send a bridge.
const KeysLevel = 4

// HasKeysLevel reports whether a cluster is at KeysLevel or above.
func HasKeysLevel(ctx context.Context, cl Cluster) (bool, error) {
	level, err := cl.Level(ctx)
	if err != nil {
		return false, fmt.Errorf("ask for the feature level: %w", err)
	}
	return level.Level >= KeysLevel, nil
}

// Member is a node of a cluster with its answer to a request for its local status.
type Member struct {
	api.LocalStatus // only Node is set unless the node has answered

	Address string // "" if the node is down
	err     error  // of the request
}

// Answered reports whether the node has reported its certificates.
func (m *Member) Answered() bool { return m.Certificates != nil }

// Silence describes a live node that has not reported its certificates.
func (m *Member) Silence() string {
	if m.err != nil {
		return fmt.Sprintf("node %s cannot be asked: %v", m.Node, m.err)
	}
	return "node " + m.Node + " has no certificates: this is a plaintext cluster"
}

// Trusts reports whether a node that has answered trusts a root.
func (m *Member) Trusts(root string) bool {
	return slices.ContainsFunc(m.Certificates.Roots, func(r api.Root) bool { return r.Fingerprint == root })
}

// Folder returns the name of the node's folder below nodes/.
func (m *Member) Folder() string {
	folder, _ := NodeFolder(m.Certificates.Identity)
	return folder
}

// AskMembers returns every member, with the local status of the live ones.
func AskMembers(ctx context.Context, cl Cluster) ([]*Member, error) {
	s, err := cl.Status(ctx)
	if err != nil {
		return nil, err
	}
	all := make([]*Member, len(s.Members))
	var asking sync.WaitGroup
	for i, record := range s.Members {
		m := &Member{}
		all[i] = m
		asking.Go(func() {
			if record.Lease != nil && record.Live {
				m.Address = record.Lease.Address
				m.LocalStatus, m.err = cl.LocalStatus(ctx, m.Address)
			}
			m.Node = record.Node
		})
	}
	asking.Wait()
	return all, nil
}

// Statuses returns the members' answers.
func Statuses(all []*Member) []*api.LocalStatus {
	out := make([]*api.LocalStatus, 0, len(all))
	for _, m := range all {
		out = append(out, &m.LocalStatus)
	}
	return out
}

// Handshake is a handshake with the node that accepted it.
type Handshake struct {
	api.Handshake

	Node string `json:"node"`
}

// LastHandshakes returns the last handshake of each identity and issuer, sorted by identity and then by age.
func LastHandshakes(members []*Member) []Handshake {
	var all []Handshake
	for _, m := range members {
		for _, h := range m.Handshakes {
			all = append(all, Handshake{h, m.Node})
		}
	}
	slices.SortFunc(all, func(a, b Handshake) int {
		return cmp.Or(cmp.Compare(a.Identity, b.Identity), cmp.Compare(a.Ago, b.Ago))
	})
	listed := map[[2]string]bool{}
	return slices.DeleteFunc(all, func(h Handshake) bool {
		key := [2]string{h.Identity, h.Issuer}
		again := listed[key]
		listed[key] = true
		return again
	})
}

// RecentKeys returns the last handshake of each client's key, if it was within a time and its certificate is still
// valid. Each instance of an enrolled application has a key of its own.
func RecentKeys(members []*Member, within time.Duration) []Handshake {
	var all []Handshake
	for _, m := range members {
		for _, h := range m.Handshakes {
			if h.OfClient() && h.Age() < within && time.Now().Before(h.NotAfter) {
				all = append(all, Handshake{h, m.Node})
			}
		}
	}
	slices.SortFunc(all, func(a, b Handshake) int {
		return cmp.Or(cmp.Compare(a.Identity, b.Identity), cmp.Compare(a.Key, b.Key), cmp.Compare(a.Ago, b.Ago))
	})
	return slices.CompactFunc(all, func(a, b Handshake) bool { return a.Key == b.Key })
}

// ClusterFlags returns the flags that select a cluster in a printed `tidal certs` command. Without
// them, the command would go to the current context, which may be another cluster.
func ClusterFlags(t contexts.Target) string {
	switch {
	case t.Name != "":
		return "--cluster " + shelltext.Quote(t.Name)
	case len(t.Endpoints) > 0:
		return shelltext.Join([]string{"--endpoint", strings.Join(t.Endpoints, ","), "--ca", t.CA, "--cert", t.Cert, "--key", t.Key})
	}
	return "--cluster CONTEXT"
}
