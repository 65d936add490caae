package backup

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"time"

	"tidal/node/api"
	"tidal/node/client"
	"tidal/pki/certrules"
)

// ErrOtherAuthority is returned by Certificates.Restore for a cluster to which the backup's certificates mean nothing.
var ErrOtherAuthority = errors.New("the cluster trusts none of the backup's roots")

// Certificates holds the revocations of a cluster, and its registry if its certificates are automatic. It has public keys
// only. Without it, no client of a restored cluster could renew.
type Certificates struct {
	Roots    []string         `json:"roots"` // fingerprints
	Enrolled []api.Enrolment  `json:"enrolled"`
	Revoked  []api.Revocation `json:"revoked,omitempty"`

	// Release 0.3.0 wrote none of these fields.

	Issuers     []api.Issuer `json:"issuers,omitempty"`
	Life        int64        `json:"life_seconds,omitempty"`
	Time        time.Time    `json:"time,omitzero"`
	PrunedUntil time.Time    `json:"pruned_until,omitzero"`
}

// readCertificates returns nil if a cluster has neither automatic certificates nor revocations.
func readCertificates(ctx context.Context, cl *client.Client) (*Certificates, error) {
	c := &Certificates{Time: time.Now().UTC().Truncate(time.Second)}
	r, err := cl.Registry(ctx)
	if err != nil {
		return nil, err
	}
	if c.Revoked, err = cl.Revoked(ctx); err != nil {
		return nil, err
	}
	switch {
	case r.Trust != nil:
		trust, decodeErr := r.Trust.Decode()
		if decodeErr != nil {
			return nil, decodeErr
		}
		for _, root := range trust.Roots {
			c.Roots = append(c.Roots, certrules.Fingerprint(root))
		}
		c.Life = trust.Life
	case len(c.Revoked) == 0 && len(r.Enrolled) == 0:
		return nil, nil
	default:
		if c.Roots, err = knownRoots(ctx, cl); err != nil {
			return nil, err
		}
	}
	c.Issuers = r.Issuers
	c.PrunedUntil = r.PrunedUntil
	if r.Stale {
		c.Revoked = append(c.Revoked, retiredKeys(r.Issuers)...)
	}
	for _, e := range r.Enrolled {
		if e.Key != "" {
			c.Enrolled = append(c.Enrolled, api.Enrolment{Identity: e.Identity, Names: e.Names, PublicKey: e.PublicKey, Life: e.Life})
		}
	}
	return c, c.shorten()
}

// retiredKeys returns the revocations of the retired issuers.
func retiredKeys(issuers []api.Issuer) (revoked []api.Revocation) {
	for _, i := range issuers {
		if i.State == api.IssuerRetired {
			revoked = append(revoked, api.Revocation{Key: i.Key, Reason: "retired issuer of node " + i.Node})
		}
	}
	return revoked
}

// shorten makes the registry fit into the first line of a backup. It gives up the
// reasons of revocations if necessary.
func (c *Certificates) shorten() error {
	const limit = api.MaxRowLine * 9 / 10
	line, err := json.Marshal(c)
	if err != nil || len(line) <= limit {
		return err
	}
	for i, r := range c.Revoked {
		c.Revoked[i] = api.Revocation{Serial: r.Serial, Key: r.Key, Deferred: r.Deferred, Life: r.Life}
	}
	if line, err = json.Marshal(c); err == nil && len(line) > limit {
		return fmt.Errorf("it has %d bytes, which is too large", len(line))
	}
	return err
}

// Restore adds the revocations and then the keys to a cluster under the same authority, or under a successor. A key
// that the cluster has revoked stays out, and no member is cut off. It is idempotent.
func (c *Certificates) Restore(ctx context.Context, cl *client.Client) error {
	if len(c.Roots) > 0 {
		roots, err := knownRoots(ctx, cl)
		if err != nil {
			return fmt.Errorf("ask for the cluster's roots: %w", err)
		}
		if !slices.ContainsFunc(c.Roots, func(root string) bool { return slices.Contains(roots, root) }) {
			return ErrOtherAuthority
		}
	}

	for _, page := range c.pages() {
		if err := cl.RestorePast(ctx, page); err != nil {
			return err
		}
	}
	return nil
}

// pages divides the registry among requests, the revocations first.
func (c *Certificates) pages() (pages []api.PastRegistry) {
	for revoked := range slices.Chunk(c.Revoked, api.MaxPastEntries) {
		pages = append(pages, api.PastRegistry{Revoked: revoked})
	}
	for issuers := range slices.Chunk(c.Issuers, api.MaxPastEntries) {
		pages = append(pages, api.PastRegistry{Life: c.Life, Issuers: issuers})
	}
	for enrolled := range slices.Chunk(c.Enrolled, api.MaxPastEntries) {
		pages = append(pages, api.PastRegistry{Time: c.Time, Enrolled: enrolled})
	}
	return append(pages, api.PastRegistry{PrunedUntil: c.PrunedUntil})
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
