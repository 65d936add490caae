package access

import (
	"fmt"
	"slices"

	"github.com/urfave/cli/v2"

	"tidal/cmd/tidal/internal/console"
	"tidal/node/api"
	"tidal/node/client"
	"tidal/node/inquiry"
	"tidal/node/kit/fault"
	"tidal/node/kit/phrase"
	"tidal/pki"
	"tidal/roll/certs/authority"
)

// accessList is the output of `tidal access list -o json`.
type accessList struct {
	api.AccessList

	// WithoutGrants are the other clients that the cluster knows of.
	WithoutGrants []inquiry.KnownClient `json:"without_grants"`
}

func (a *app) accessList(c *cli.Context) error {
	o, err := a.Open(c, "[CLIENT]")
	if err != nil {
		return err
	}
	defer o.Client.Close()
	name := c.Args().First()
	if err = api.CheckClient(name); err != nil && len(o.Args) > 0 {
		return fault.WithCode(fault.Usage, err)
	}
	list, err := o.Client.Access(c.Context)
	if err != nil {
		return fmt.Errorf("list the grants: %w", err)
	}
	known, silent, err := inquiry.KnownClients(c.Context, o.Client)
	if err != nil {
		return err
	}
	if len(silent) > 0 {
		a.Notef("warning: the list may lack clients of the nodes that do not answer: %s", phrase.FirstFew(silent))
	}
	all := accessList{list, inquiry.WithoutGrants(known, list.Clients)}
	confined := slices.ContainsFunc(list.Clients, func(x api.Access) bool { return x.Client == list.Caller })
	if name != "" {
		all.Clients = slices.DeleteFunc(all.Clients, func(x api.Access) bool { return x.Client != name })
		all.WithoutGrants = slices.DeleteFunc(all.WithoutGrants, func(k inquiry.KnownClient) bool { return k.Client != name })
	}
	if o.Format == console.FormatJSON {
		return a.WriteJSON(all)
	}
	if len(all.Clients)+len(all.WithoutGrants) > 0 {
		err = a.writeListing(c, o.Client, &all, a.withIssued(c, known))
	}
	switch {
	case name == "":
		a.Notef("a client without grants %s", defaultRights(list.NoAccess))
	case len(all.Clients) > 0:
	case confined:
		a.Notef("client %s has no grants, or they are hidden from client %s; without grants it %s", name, list.Caller, defaultRights(list.NoAccess))
	default:
		a.Notef("client %s has no grants: it %s", name, defaultRights(list.NoAccess))
	}
	return err
}

// defaultRights completes a sentence about a client without grants.
func defaultRights(noAccess bool) string {
	if noAccess {
		return "reaches no table, unless it is an admin"
	}
	return "has its certificate's role on every table"
}

// writeListing prints clients, and marks the grants that cannot be used as they are meant.
func (a *app) writeListing(c *cli.Context, cl *client.Client, all *accessList, known []inquiry.KnownClient) error {
	tables, err := cl.Tables(c.Context)
	if err != nil {
		return fmt.Errorf("list the tables: %w", err)
	}
	history := map[string]api.History{}
	for _, t := range tables {
		history[t.Name] = t.History
	}
	var rows [][]string
	for _, x := range all.Clients {
		if len(x.Grants) == 0 {
			rows = append(rows, []string{x.Client, "-", "-", "-", "reaches no table"})
		}
		for _, g := range x.Grants {
			etcd := "-"
			if g.Table == x.Etcd {
				etcd = "yes"
			}
			rows = append(rows, []string{x.Client, g.Table, g.Role, etcd, grantNote(&x, g.Table, history, known)})
		}
	}
	for _, k := range all.WithoutGrants {
		if all.NoAccess && !inquiry.IsAdmin(k) {
			rows = append(rows, []string{k.Client, "-", "-", "-", "no grants: reaches no table"})
		} else {
			rows = append(rows, []string{k.Client, api.AllTables, k.Role, "-", "no grants: reaches every table"})
		}
	}
	return a.WriteTable([]string{"CLIENT", "TABLE", "ROLE", "ETCD", "NOTE"}, rows)
}

// grantNote says why a client's grant on a table cannot be used as it is meant. history has each existing table.
func grantNote(x *api.Access, table string, history map[string]api.History, known []inquiry.KnownClient) string {
	switch h, exists := history[table]; {
	case !exists && table != api.AllTables:
		return "the table does not exist"
	case h == "" && table == x.Etcd:
		return "etcd calls need a history table"
	case len(known) > 0 && !inquiry.IsKnown(known, x.Client):
		return "no client of this name is known"
	}
	return "-"
}

// withIssued adds the clients that have a certificate in the authority's directory, so that a grant to one that has not
// connected yet is not taken for a typing error.
func (a *app) withIssued(c *cli.Context, known []inquiry.KnownClient) []inquiry.KnownClient {
	// Without a readable directory there is at most one warning too many.
	target, _ := a.Target(c)
	identities, _ := authority.IssuedClients(authority.DirectoryOf(target))

	known = slices.Clone(known)
	for _, identity := range identities {
		if id, err := pki.ParseIdentity(identity); err == nil && !inquiry.IsKnown(known, id.Name) {
			role, _ := api.ParseRole(id.Role)
			known = append(known, inquiry.KnownClient{Client: id.Name, Role: id.Role, Lowest: role})
		}
	}
	return known
}
