package admin

import (
	"context"

	"tidal/node/api"
	"tidal/node/internal/format/wire"
)

// Defaults returns the cluster's defaults in the local view.
func (ad *Admin) Defaults() api.Defaults { return ad.cluster.View().Defaults }

// SetDefaults changes some defaults, and asks every member to enforce them.
func (ad *Admin) SetDefaults(ctx context.Context, change api.DefaultsChange) (api.DefaultsResult, error) {
	limited, cancel := context.WithTimeout(ctx, api.Patience)
	defer cancel()
	if err := ad.awaitLoop(limited); err != nil {
		return api.DefaultsResult{}, err
	}
	if err := ad.cluster.Metadata.Propose(limited, &wire.MetaCommand{Kind: wire.MetaSetDefaults, Defaults: change}); err != nil {
		return api.DefaultsResult{}, err
	}
	unconfirmed := ad.spread(ctx)
	return api.DefaultsResult{Defaults: ad.Defaults(), Unconfirmed: unconfirmed}, nil
}
