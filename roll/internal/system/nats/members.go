package nats

import (
	"cmp"
	"context"
	"maps"
	"net"
	"slices"
	"strconv"

	"tidal/roll/internal/system"
)

// UnlistedMembers implements system.Cluster with the ends of the routes, and with the voters of the metadata.
func (c *cluster) UnlistedMembers(ctx context.Context) ([]system.Member, error) {
	s := newSnapshot(c.askServers(ctx, pageOfAccounts))
	if !slices.ContainsFunc(s.answering(), func(each *server) bool { return each.routes.Err == nil }) {
		return nil, system.Unknownf("no server lists its routes")
	}

	// A node that does not answer has no known name, so only an announced address tells it from a stranger.
	silentHosts := c.hostsOfSilentNodes(ctx, s)
	members := slices.DeleteFunc(s.unlistedPeers(), func(member system.Member) bool {
		return slices.Contains(silentHosts, member.Host) || (s.hasSilentNode() && member.Port == "")
	})

	if leader := s.metaLeader(); leader != nil && !s.hasSilentNode() {
		for _, peer := range leader.meta().Peers {
			// NATS 2.9 does not name the ends of routes, so a voter that is in contact may be one of those.
			isFound := slices.ContainsFunc(members, func(member system.Member) bool {
				return member.Name == peer.Name || (member.Name == "" && peer.isInContact())
			})
			if s.byName(peer.Name) == nil && !isFound {
				members = append(members, system.Member{Name: peer.Name})
			}
		}
	}

	slices.SortFunc(members, func(a, b system.Member) int {
		return cmp.Or(cmp.Compare(a.Host, b.Host), cmp.Compare(a.Port, b.Port), cmp.Compare(a.Name, b.Name))
	})
	return members, nil
}

// unlistedPeers returns the ends of routes that do not answer as a node of the recipe.
func (s *snapshot) unlistedPeers() []system.Member {
	byID := map[string]system.Member{}
	for _, each := range s.answering() {
		for _, route := range each.routes.Value.Routes {
			// A machine may connect from another address than it announces, so an address with a known port is better.
			if !s.hasServerID(route.RemoteID) && byID[route.RemoteID].Port == "" {
				byID[route.RemoteID] = system.Member{Name: route.RemoteName, Host: route.IP, Port: each.clientPortOn(route.IP)}
			}
		}
	}
	return slices.Collect(maps.Values(byID))
}

// clientPortOn returns the port of the only server on a host that this server announces to clients, or "".
func (s *server) clientPortOn(host string) string {
	var ports []string
	for _, address := range s.info.Value.ClientAddresses {
		if announcedHost, port, err := net.SplitHostPort(address); err == nil && announcedHost == host {
			ports = append(ports, port)
		}
	}
	if len(ports) != 1 {
		return ""
	}
	return ports[0]
}

func (c *cluster) hostsOfSilentNodes(ctx context.Context, s *snapshot) []string {
	var hosts []string
	for _, each := range s.servers {
		if !each.answers() {
			lookUp, cancel := context.WithTimeout(ctx, c.recipe.Timeout)
			addresses, _ := net.DefaultResolver.LookupHost(lookUp, c.recipe.Node(each.node).Values["host"]) // Without an address, nothing matches.
			cancel()
			hosts = append(hosts, addresses...)
		}
	}
	return hosts
}

// MemberPorts implements system.MemberTLS with the ports for routes and for gateways. Unlike the port for clients,
// they send no greeting before the handshake.
func (c *cluster) MemberPorts(ctx context.Context, id string) ([]system.MemberPort, error) {
	node := c.recipe.Node(id)
	info := c.readServerInfo(ctx, node)
	if info.Err != nil {
		return nil, info.Err
	}

	var ports []system.MemberPort
	host := node.Values["host"]
	if routes := info.Value.Cluster; routes.RequiresTLS {
		ports = append(ports, system.MemberPort{RecipeHost: host, AdvertisedHost: routes.Host, Port: strconv.Itoa(routes.Port)})
	}
	if gateway := info.Value.Gateway; gateway.RequiresTLS {
		ports = append(ports, system.MemberPort{RecipeHost: host, AdvertisedHost: gateway.Host, Port: strconv.Itoa(gateway.Port)})
	}
	return ports, nil
}
