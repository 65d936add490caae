package admin

import (
	"context"

	"tidal/node/api"
	"tidal/node/internal/format/wire"
)

// MoveReplica commits the move of a replica between nodes. The table's owner carries it out in the background.
func (ad *Admin) MoveReplica(ctx context.Context, table, from, to string) (api.Table, error) {
	t, err := ad.cluster.Metadata.Named(ctx, table)
	if err != nil {
		return api.Table{}, err
	}
	cmd := &wire.MetaCommand{Kind: wire.MetaMoveReplica, Table: t.ID, From: from, To: to}
	if _, err = ad.cluster.Metadata.Submit(ctx, cmd); err != nil {
		return api.Table{}, err
	}
	return ad.Table(ctx, table)
}

// ReplaceNode declares a member's disk lost. The node may then return with an empty disk and gets new replicas.
func (ad *Admin) ReplaceNode(ctx context.Context, node string) error {
	return ad.cluster.Metadata.ReplaceDisk(ctx, node)
}

// Level returns the cluster's feature level and the levels that its members support. The read is linearizable.
func (ad *Admin) Level(ctx context.Context) (api.ClusterLevel, error) {
	if err := ad.cluster.Metadata.Fresh(ctx); err != nil {
		return api.ClusterLevel{}, err
	}
	v := ad.cluster.View()
	out := api.ClusterLevel{Level: v.Level, Possible: v.Possible(), Members: []api.MemberLevels{}}
	out.Initial = max(v.Formation.Level, 1)
	for _, m := range v.Members {
		x := api.MemberLevels{Node: m.Node}
		if m.Levels != (api.Levels{}) {
			x.Levels = &m.Levels
		}
		if l, live := v.Lease(m.Node); live {
			x.Version = l.Version
		}
		out.Members = append(out.Members, x)
	}
	return out, nil
}

// RaiseLevel raises the feature level irreversibly and returns the new state. Level 0 means the
// highest that all members support.
func (ad *Admin) RaiseLevel(ctx context.Context, level uint64) (api.ClusterLevel, error) {
	if level == 0 {
		now, err := ad.Level(ctx)
		if err != nil {
			return now, err
		}
		level = now.Possible
	}
	if _, err := ad.cluster.Metadata.Submit(ctx, &wire.MetaCommand{Kind: wire.MetaRaiseLevel, Level: level}); err != nil {
		return api.ClusterLevel{}, err
	}
	return ad.Level(ctx)
}

// HandTable gives a table another owner and describes it. For the errors see cluster.Placement.HandTable.
func (ad *Admin) HandTable(ctx context.Context, name string, o api.HandOver, by api.Principal) (api.Table, error) {
	if err := ad.cluster.Placement.HandTable(ctx, name, o, by); err != nil {
		return api.Table{}, err
	}
	return ad.Table(ctx, name)
}

// Found founds the cluster with some of the listed members.
func (ad *Admin) Found(ctx context.Context, members []string) (api.Founded, error) {
	return ad.cluster.Bootstrap().Found(ctx, members)
}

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
