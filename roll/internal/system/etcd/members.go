package etcd

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"tidal/roll/internal/system"
)

// errNoMemberList is the failure of a look at a cluster none of whose nodes lists the members.
var errNoMemberList = errors.New("no voter answers, so the members are not known")

// UnlistedMembers implements system.Cluster.
func (c *cluster) UnlistedMembers(ctx context.Context) ([]system.Member, error) {
	s := c.observe(ctx, nil)
	if len(s.entries()) == 0 {
		return nil, errNoMemberList
	}

	// A silent node that etcd knows by another name and address may be any of the silent members.
	hasUnidentifiedNode := slices.ContainsFunc(s.members, func(m *member) bool { return m.id == 0 })

	var unlisted []system.Member
	for _, m := range s.members {
		mayBeListed := m.node != "" || (hasUnidentifiedNode && !m.answers())
		if !mayBeListed {
			unlisted = append(unlisted, describeEntry(s.entryOf(m), m.url))
		}
	}

	slices.SortFunc(unlisted, func(a, b system.Member) int {
		return cmp.Or(cmp.Compare(a.Host, b.Host), cmp.Compare(a.Port, b.Port))
	})
	return unlisted, nil
}

// describeEntry prefers the address at which the member has answered, which may be "". A member that has never
// started has only an address for its peers.
func describeEntry(entry *pb.Member, answeredAt string) system.Member {
	described := system.Member{Name: entry.GetName()}

	clientURL := cmp.Or(answeredAt, cmp.Or(entry.GetClientURLs()...))
	if clientURL == "" {
		described.Host = parseURL(cmp.Or(entry.GetPeerURLs()...)).Hostname()
		return described
	}

	described.Host = parseURL(clientURL).Hostname()
	described.Port = parseURL(clientURL).Port()
	return described
}

// isListedAsLearner asks the other nodes about one that does not answer. It waits only briefly, because they may
// hang too.
func (c *cluster) isListedAsLearner(ctx context.Context, silent *member) bool {
	ctx, cancel := context.WithTimeout(ctx, time.Second)
	defer cancel()

	for _, other := range c.otherNodes(silent.node) {
		list, err := c.queries.members(ctx, other.Values["url"])
		if err != nil {
			continue
		}

		listed := &member{node: silent.node, url: silent.url, list: system.Read(list, nil)}
		s := &snapshot{members: []*member{listed}}
		s.identifySilentNodes()
		return s.entryOf(listed).GetIsLearner()
	}
	return false
}

func (c *cluster) otherNodes(id string) []system.Node {
	return slices.DeleteFunc(slices.Clone(c.recipe.Nodes), func(n system.Node) bool { return n.ID == id })
}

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
