package valkey

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"

	"tidal/roll/internal/system"
)

// UnlistedMembers implements system.Cluster.
func (c *cluster) UnlistedMembers(ctx context.Context) ([]system.Member, error) {
	s := c.observe(ctx, &system.Question{})
	if s.reference() == nil {
		return nil, system.Unknownf("no node answers")
	}

	var members []system.Member
	for _, unlisted := range s.unlistedEntries() {
		// A handshake is only an attempt to meet a node, under an id that is made up.
		if !unlisted.has("handshake") {
			members = append(members, system.Member{Host: cmp.Or(unlisted.ip, unlisted.hostname), Port: unlisted.port})
		}
	}

	slices.SortFunc(members, func(a, b system.Member) int { return cmp.Or(cmp.Compare(a.Host, b.Host), cmp.Compare(a.Port, b.Port)) })
	return members, nil
}

// MemberPorts implements system.MemberTLS with the port of the cluster bus.
func (c *cluster) MemberPorts(ctx context.Context, id string) ([]system.MemberPort, error) {
	n := c.observeNode(ctx, c.recipe.Node(id))
	if n.silence != nil {
		return nil, n.silence
	}

	usesTLS, err := c.busUsesTLS(ctx, n)
	if err != nil || !usesTLS {
		return nil, err
	}
	return []system.MemberPort{{RecipeHost: n.Values["host"], AdvertisedHost: n.myself().ip, Port: n.myself().busPort}}, nil
}

// busUsesTLS reports whether a node has the setting tls-cluster. Many installations forbid CONFIG. But that
// setting also selects the port for clients that the node announces, so a node with only one such port reveals it.
func (c *cluster) busUsesTLS(ctx context.Context, n *node) (bool, error) {
	listensWithTLS := n.info.hasListener("tls")
	listensWithoutTLS := n.info.hasListener("tcp")
	if listensWithoutTLS && !listensWithTLS {
		return false, nil
	}

	answer := c.queries.ask(ctx, n.Node, commandBusTLS)[0]
	if answer.Err == nil {
		return parseFields(answer.Value)["tls-cluster"] == "yes", nil
	}
	if listensWithTLS && !listensWithoutTLS {
		return true, nil
	}
	return false, fmt.Errorf("%s: %w", commandBusTLS, answer.Err)
}

// hasListener reports whether INFO has a line such as "listener0:name=tcp,bind=*,port=6379" for that kind.
func (f fields) hasListener(kind string) bool {
	for name, value := range f {
		if strings.HasPrefix(name, "listener") && strings.HasPrefix(value, "name="+kind+",") {
			return true
		}
	}
	return false
}
