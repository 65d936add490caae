package access

import (
	"context"
	"fmt"
	"maps"
	"slices"

	"github.com/urfave/cli/v2"

	"tidal/node/api"
	"tidal/node/client"
	"tidal/pki"
	"tidal/roll/certs/authority"
)

// knownClient is a client that has enrolled, has an open token, or has connected to a node.
type knownClient struct {
	Client string `json:"client"`
	Role   string `json:"role"` // the highest of its certificates

	lowest api.Role
}

// knownClients returns the clients that the cluster knows of, sorted by name. A cluster cannot know of a certificate
// in files until its first use, nor of the clients of the silent members.
func knownClients(ctx context.Context, cl *client.Client) (known []knownClient, silent []string, _ error) {
	overview, err := cl.Overview(ctx, api.TableQuery{})
	if err != nil {
		return nil, nil, fmt.Errorf("ask the nodes for their clients: %w", err)
	}
	registry, err := cl.Registry(ctx)
	if err != nil {
		return nil, nil, fmt.Errorf("ask for the enrolled clients: %w", err)
	}
	roles := map[string][]api.Role{}
	note := func(identity string) {
		if id, err := pki.ParseIdentity(identity); err == nil && id.Node == "" {
			role, _ := api.ParseRole(id.Role)
			roles[id.Name] = append(roles[id.Name], role)
		}
	}
	for _, e := range registry.Enrolled {
		note(e.Identity)
	}
	for _, m := range overview.Members {
		if m.Local == nil {
			silent = append(silent, m.Node)
			continue
		}
		for _, h := range m.Local.Handshakes {
			note(h.Identity)
		}
	}
	for _, name := range slices.Sorted(maps.Keys(roles)) {
		known = append(known, knownClient{name, slices.Max(roles[name]).String(), slices.Min(roles[name])})
	}
	return known, silent, nil
}

// withIssued adds the clients that have a certificate in the authority's directory, so that a grant to one that has not
// connected yet is not taken for a typing error.
func (a *app) withIssued(c *cli.Context, known []knownClient) []knownClient {
	// Without a readable directory there is at most one warning too many.
	target, _ := a.Target(c)
	identities, _ := authority.IssuedClients(authority.DirectoryOf(target))

	known = slices.Clone(known)
	for _, identity := range identities {
		if id, err := pki.ParseIdentity(identity); err == nil && !isKnown(known, id.Name) {
			role, _ := api.ParseRole(id.Role)
			known = append(known, knownClient{Client: id.Name, Role: id.Role, lowest: role})
		}
	}
	return known
}

// withoutGrants returns the known clients that are not in a list.
func withoutGrants(known []knownClient, list []api.Access) []knownClient {
	granted := map[string]bool{}
	for i := range list {
		granted[list[i].Client] = true
	}
	return slices.DeleteFunc(append([]knownClient{}, known...), func(k knownClient) bool { return granted[k.Client] })
}

func isAdmin(k knownClient) bool { return k.Role == api.RoleAdmin.String() }

func isKnown(known []knownClient, name string) bool {
	return slices.ContainsFunc(known, func(k knownClient) bool { return k.Client == name })
}

func namesOf(known []knownClient) (names []string) {
	for _, k := range known {
		names = append(names, k.Client)
	}
	return names
}
