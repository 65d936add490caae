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
