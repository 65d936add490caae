package nats

import (
	"context"
	"strconv"

	"tidal/roll/internal/system"
)

// MemberPorts implements system.MemberTLS with the port for routes. Unlike the port for clients, it sends
// no greeting before the handshake.
func (c *cluster) MemberPorts(ctx context.Context, id string) ([]system.MemberPort, error) {
	node := c.recipe.Node(id)
	info := c.readServerInfo(ctx, node)
	if info.Err != nil {
		return nil, info.Err
	}

	routes := info.Value.Cluster
	if !routes.RequiresTLS {
		return nil, nil
	}
	return []system.MemberPort{{RecipeHost: node.Values["host"], AdvertisedHost: routes.Host, Port: strconv.Itoa(routes.Port)}}, nil
}
