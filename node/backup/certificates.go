package backup

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"

	"tidal/node/api"
	"tidal/node/client"
	"tidal/node/unstable/certrules"
)

// ErrOtherAuthority is returned by Certificates.Restore for a cluster to which the backup's certificates mean nothing.
var ErrOtherAuthority = errors.New("the cluster trusts none of the backup's roots")

// Certificates is the registry of a cluster with automatic certificates. It has public keys only. Without it, no client
// of a restored cluster could renew.
type Certificates struct {
	Roots    []string         `json:"roots"` // fingerprints
	Enrolled []api.Enrolment  `json:"enrolled"`
	Revoked  []api.Revocation `json:"revoked,omitempty"`
}

// readCertificates returns nil unless the cluster's certificates are automatic.
func readCertificates(ctx context.Context, cl *client.Client) (*Certificates, error) {
	r, err := cl.Registry(ctx)
	if api.CodeOf(err) == api.CodeNotFound || (err == nil && r.Trust == nil) {
		return nil, nil
	}
	if err != nil {
		return nil, err
	}
	trust, err := r.Trust.Decode()
	if err != nil {
		return nil, err
	}
	c := &Certificates{}
	if c.Revoked, err = cl.Revoked(ctx); err != nil {
		return nil, err
	}
	for _, root := range trust.Roots {
		c.Roots = append(c.Roots, certrules.Fingerprint(root))
	}
	for _, i := range r.Issuers {
		if !i.RevokeAt.IsZero() { // a restored cluster would not know that it is retired
			c.Revoked = append(c.Revoked, api.Revocation{Key: i.Key, Reason: "retired issuer of node " + i.Node})
		}
	}
	for _, e := range r.Enrolled {
		if e.Key != "" {
			c.Enrolled = append(c.Enrolled, api.Enrolment{Identity: e.Identity, Names: e.Names, PublicKey: e.PublicKey, Life: e.Life})
		}
	}
	// It is part of the first line, where releases that do not know it skip it.
	if line, err := json.Marshal(c); err != nil || len(line) > api.MaxRowLine*9/10 {
		return nil, errors.Join(err, fmt.Errorf("it has %d bytes, which is too large", len(line)))
	}
	return c, nil
}

// Restore adds the revocations and then the keys to a cluster under the same authority, or under a successor. A key
// that the cluster has revoked stays out. It is idempotent.
func (c *Certificates) Restore(ctx context.Context, cl *client.Client) error {
	roots, err := knownRoots(ctx, cl)
	if err != nil {
		return fmt.Errorf("ask for the cluster's roots: %w", err)
	}
	if !slices.ContainsFunc(c.Roots, func(root string) bool { return slices.Contains(roots, root) }) {
		return ErrOtherAuthority
	}
	for _, r := range c.Revoked {
		if err = cl.Revoke(ctx, r); err != nil {
			return fmt.Errorf("revoke %s%s: %w", r.Serial, r.Key, err)
		}
	}
	for _, e := range c.Enrolled {
		if err = cl.RestoreKey(ctx, e); err != nil {
			return fmt.Errorf("enrol the key of %s: %w", e.Identity, err)
		}
	}
	return nil
}

// knownRoots returns the fingerprints of the roots that a cluster trusts or has replaced.
func knownRoots(ctx context.Context, cl *client.Client) (roots []string, _ error) {
	nodes, err := cl.Nodes(ctx)
	if err != nil {
		return nil, err
	}
	for _, n := range nodes {
		if n.Certificates != nil {
			for _, root := range n.Certificates.Roots {
				roots = append(roots, root.Fingerprint)
			}
		}
	}
	r, err := cl.Registry(ctx)
	if err != nil || r.Trust == nil {
		return roots, err
	}
	trust, err := r.Trust.Decode()
	for _, s := range trust.Successions {
		roots = append(roots, certrules.Fingerprint(s.Old))
	}
	return roots, err
}
