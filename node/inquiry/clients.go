package inquiry

import (
	"context"
	"fmt"
	"maps"
	"slices"

	"tidal/node/api"
	"tidal/node/client"
	"tidal/pki"
)

// CheckRevokedTables refuses a name that is neither a table nor a grant of the client. If it is misspelt, the client
// would keep the table. A table without a grant passes, so that the command can be repeated.
func CheckRevokedTables(ctx context.Context, cl *client.Client, name string, tables []string) error {
	list, err := cl.Access(ctx)
	if err != nil {
		return err
	}

	for _, table := range tables {
		grantsTable := func(a api.Access) bool { return a.Client == name && a.RoleOn(table) != api.RoleNone }
		if table == api.AllTables || slices.ContainsFunc(list.Clients, grantsTable) {
			continue
		}
		if _, err = cl.Table(ctx, table); err != nil {
			return fmt.Errorf("it has no grant on table %s: %w", table, err)
		}
	}
	return nil
}

// KnownClient is a client that has enrolled, has an open token, or has connected to a node.
type KnownClient struct {
	Client string `json:"client"`
	Role   string `json:"role"` // the highest of its certificates

	Lowest api.Role `json:"-"` // the lowest of its certificates
}

// KnownClients returns the clients that the cluster knows of, sorted by name. A cluster cannot know of a certificate
// in files until its first use, nor of the clients of the silent members.
func KnownClients(ctx context.Context, cl *client.Client) (known []KnownClient, silent []string, _ error) {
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
		known = append(known, KnownClient{Client: name, Role: slices.Max(roles[name]).String(), Lowest: slices.Min(roles[name])})
	}
	return known, silent, nil
}

// WithoutGrants returns the known clients that are not in a list.
func WithoutGrants(known []KnownClient, list []api.Access) []KnownClient {
	granted := map[string]bool{}
	for i := range list {
		granted[list[i].Client] = true
	}
	return slices.DeleteFunc(append([]KnownClient{}, known...), func(k KnownClient) bool { return granted[k.Client] })
}

// IsAdmin reports whether a client has a certificate as admin.
func IsAdmin(k KnownClient) bool { return k.Role == api.RoleAdmin.String() }

// IsKnown reports whether one of the known clients has a name.
func IsKnown(known []KnownClient, name string) bool {
	return slices.ContainsFunc(known, func(k KnownClient) bool { return k.Client == name })
}

// NamesOf returns the names of some clients.
func NamesOf(known []KnownClient) (names []string) {
	for _, k := range known {
		names = append(names, k.Client)
	}
	return names
}
