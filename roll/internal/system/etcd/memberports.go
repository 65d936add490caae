package etcd

import (
	"context"
	"errors"
	"fmt"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"tidal/roll/internal/system"
)

// MemberPorts implements system.MemberTLS with the member's peer URLs. Its queries need no quorum.
func (c *cluster) MemberPorts(ctx context.Context, id string) ([]system.MemberPort, error) {
	clientURL := c.recipe.Node(id).Values["url"]
	entry, err := c.entryOfMemberAt(ctx, clientURL)
	if err != nil {
		return nil, err
	}

	var ports []system.MemberPort
	for _, text := range entry.GetPeerURLs() {
		peerURL := parseURL(text)
		if peerURL.Scheme != "https" {
			continue
		}
		ports = append(ports, system.MemberPort{
			RecipeHost:     parseURL(clientURL).Hostname(),
			AdvertisedHost: peerURL.Hostname(),
			Port:           peerURL.Port(),
		})
	}
	return ports, nil
}

// entryOfMemberAt returns what etcd's list of members says about the member at an address for clients.
func (c *cluster) entryOfMemberAt(ctx context.Context, clientURL string) (*pb.Member, error) {
	status, err := c.queries.status(ctx, clientURL)
	if err != nil {
		return nil, err
	}

	// A learner refuses to list the members, so the other nodes are asked about it.
	sources := []string{clientURL}
	if status.GetIsLearner() {
		sources = nil
		for _, node := range c.recipe.Nodes {
			sources = append(sources, node.Values["url"])
		}
	}

	failure := errors.New("etcd does not list it as a member")
	for _, source := range sources {
		list, listErr := c.queries.members(ctx, source)
		if listErr != nil {
			failure = fmt.Errorf("list the members: %w", listErr)
			continue
		}
		for _, entry := range list.GetMembers() {
			if entry.GetID() == status.GetHeader().GetMemberId() {
				return entry, nil
			}
		}
	}
	return nil, failure
}
