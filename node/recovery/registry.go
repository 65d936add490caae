//go:build unix

package recovery

import (
	"context"
	"fmt"

	"tidal/node/api"
	"tidal/node/client"
)

// copyRegistry gives the new cluster the enrolled keys, without which every automatic certificate would expire. The
// survivor adds the trust record from its folder when it starts. Retired issuers are revoked, since the new cluster
// would not know that they are retired.
func (p *Plan) copyRegistry(ctx context.Context, cl *client.Client) error {
	for _, i := range p.view.Trust.Issuers {
		if !i.Retired {
			continue
		}
		if err := cl.Revoke(ctx, api.Revocation{Key: i.Key, Reason: "retired issuer of node " + i.Node}); err != nil {
			return fmt.Errorf("revoke the retired issuer of node %s: %w", i.Node, err)
		}
	}
	for _, e := range p.view.Enrolled {
		if e.Key == "" {
			continue
		}
		if err := cl.RestoreKey(ctx, api.Enrolment{Identity: e.Identity, Names: e.Names, PublicKey: e.PublicKey, Life: int64(e.Life)}); err != nil {
			return fmt.Errorf("enrol the key of %s: %w", e.Identity, err)
		}
	}
	return nil
}
