package admin

import (
	"context"

	"tidal/node/api"
	"tidal/node/internal/format/wire"
)

// Revoke commits the revocation of a certificate or a key, and waits for the members to enforce it.
func (ad *Admin) Revoke(ctx context.Context, r api.Revocation) error {
	stored := wire.Revocation{Serial: r.Serial, Reason: r.Reason, By: r.By, Key: r.Key}
	cmd := &wire.MetaCommand{Kind: wire.MetaRevoke, Revocation: stored}
	switch {
	case r.Deferred:
		stored.Deferred = true
		cmd = &wire.MetaCommand{Kind: wire.MetaKeys, Keys: wire.KeysCommand{Action: wire.KeysMerge, Past: wire.Past{Revoked: []wire.Revocation{stored}}}}
	case r.Key != "":
		cmd.Kind = wire.MetaRevokeKey
	}
	if err := ad.cluster.Metadata.Propose(ctx, cmd); err != nil {
		return err
	}
	ad.Spread(ctx)
	return nil
}

// Spread waits until the members act on the committed changes of the metadata, or have not answered in time.
func (ad *Admin) Spread(ctx context.Context) {
	if ad.cluster.View().Level >= wire.Level3 {
		ad.spread(ctx)
	}
}

// Revocations returns the list in the local view, which must not be changed.
func (ad *Admin) Revocations() []wire.Revocation { return ad.cluster.View().Revoked }

// MayDeliver returns a conflict below feature level 3: a binary of that level would start with the configured files.
func (ad *Admin) MayDeliver() error { return ad.cluster.View().AllowsLevel(wire.Level3) }

// Rotate commits one step of a rotation of the certificate authority.
func (ad *Admin) Rotate(ctx context.Context, r api.Rotation) error {
	_, err := ad.cluster.Metadata.Submit(ctx, &wire.MetaCommand{Kind: wire.MetaRotate, Rotation: wire.Rotation(r)})
	return err
}

// Rotation returns the current or last rotation in the local view.
func (ad *Admin) Rotation() api.Rotation { return api.Rotation(ad.cluster.View().Rotation) }
