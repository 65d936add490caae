package admin

import (
	"context"

	"tidal/node/api"
	"tidal/node/internal/format/wire"
)

// Revoke commits the revocation of a certificate or a key. Each node enforces it once the change reaches that node.
func (ad *Admin) Revoke(ctx context.Context, r api.Revocation) error {
	kind := wire.MetaRevoke
	if r.Key != "" {
		kind = wire.MetaRevokeKey
	}
	_, err := ad.cluster.Metadata.Submit(ctx, &wire.MetaCommand{Kind: kind, Revocation: wire.Revocation(r)})
	return err
}

// MayDeliver returns a conflict below feature level 3: an older release would start with the configured files.
func (ad *Admin) MayDeliver() error { return ad.cluster.View().AllowsLevel(wire.Level3) }

// Revoked lists the revoked certificates in the local view.
func (ad *Admin) Revoked() []api.Revocation {
	v := ad.cluster.View()
	out := make([]api.Revocation, 0, len(v.Revoked))
	for _, r := range v.Revoked {
		out = append(out, api.Revocation(r))
	}
	return out
}

// Rotate commits one step of a rotation of the certificate authority.
func (ad *Admin) Rotate(ctx context.Context, r api.Rotation) error {
	_, err := ad.cluster.Metadata.Submit(ctx, &wire.MetaCommand{Kind: wire.MetaRotate, Rotation: wire.Rotation(r)})
	return err
}

// Rotation returns the current or last rotation in the local view.
func (ad *Admin) Rotation() api.Rotation { return api.Rotation(ad.cluster.View().Rotation) }
