package grants

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"tidal/node/api"
	"tidal/node/client"
	"tidal/node/kit/fault"
	"tidal/node/kit/phrase"
	"tidal/node/kit/shelltext"
	"tidal/pki"
	"tidal/roll/certs/standing"
	"tidal/roll/contexts"
	"tidal/roll/impact"
)

// SignAndGrant runs sign, which writes the certificates of some clients into dir, and gives those clients the tables of a
// grant. The cluster stores the grants. So it is asked first, and no certificate is written if it cannot take them.
func SignAndGrant(ctx context.Context, clusters standing.Clusters, dir string, clients []pki.Client, grant api.AccessGrant, sign func() error) error {
	cl, list, err := connectForGrants(ctx, clusters.Of(dir))
	if err != nil {
		return fault.WithHint(fmt.Errorf("nothing was written, because --table needs the running cluster of %s: %w", dir, err),
			"start the cluster and add its context; or leave out --table, and later run `"+grantCommand(clients[0], grant)+"`")
	}
	defer cl.Close()
	for _, holder := range clients {
		if err = checkKeepsRights(&list, holder, grant); err != nil {
			return fmt.Errorf("nothing was written: %w", err)
		}
	}

	if err = sign(); err != nil {
		return err
	}
	for _, holder := range clients {
		if err = grantTables(ctx, clusters.Notes, cl, &list, holder, grant); err != nil {
			return fault.WithHint(fmt.Errorf("the certificate is written, but not its grant: %w", err), "run `"+grantCommand(holder, grant)+"`")
		}
	}
	return nil
}

// ToHolderOfToken gives the client of a token its tables, or says how it gets some. It does nothing for a node.
func ToHolderOfToken(ctx context.Context, notes phrase.Notes, cl *client.Client, identity string, grant api.AccessGrant) error {
	id, err := pki.ParseIdentity(identity)
	if err != nil || id.Node != "" {
		return err
	}
	holder := pki.Client{Name: id.Name, Role: id.Role}

	list, err := cl.Access(ctx)
	if err != nil {
		return fmt.Errorf("read the access list: %w", err)
	}
	if len(grant.Tables) == 0 {
		noteAccess(notes, &list, holder)
		return nil
	}

	if err = checkKeepsRights(&list, holder, grant); err != nil {
		return err
	}
	return grantTables(ctx, notes, cl, &list, holder, grant)
}

// NoteIssued says which tables the new clients of a directory reach, if the command has named none.
func NoteIssued(ctx context.Context, clusters standing.Clusters, dir string, clients []pki.Client) {
	clients = slices.DeleteFunc(slices.Clone(clients), func(holder pki.Client) bool { return holder.Role == api.RoleAdmin.String() })
	if len(clients) == 0 {
		return
	}
	target := clusters.Of(dir)
	if target.IsGeneric() {
		return
	}

	cl, list, err := connectForGrants(ctx, target)
	if err != nil { // The certificate may come before its cluster.
		for _, holder := range clients {
			clusters.Notes.Notef("note: in a new tidal cluster, client %s reaches no table until `tidal access grant %[1]s=%s --table NAME`", holder.Name, holder.Role)
		}
		return
	}
	defer cl.Close()
	for _, holder := range clients {
		noteAccess(clusters.Notes, &list, holder)
	}
}

// connectForGrants returns a client of a directory's cluster, and the present grants. The caller closes the client.
func connectForGrants(ctx context.Context, target contexts.Target) (*client.Client, api.AccessList, error) {
	switch {
	case target.IsGeneric():
		return nil, api.AccessList{}, fault.Usagef("cluster %s is another system, which has no grants", target)
	case len(target.Endpoints) == 0:
		return nil, api.AccessList{}, fault.WithCode(fault.Config, errors.New("no context has a certificate of this authority"))
	}

	cl, err := target.Connect()
	if err != nil {
		return nil, api.AccessList{}, err
	}
	ctx, cancel := context.WithTimeout(ctx, standing.AskTimeout)
	defer cancel()
	list, err := cl.Access(ctx)
	if err != nil {
		cl.Close()
		return nil, list, err
	}
	return cl, list, nil
}

// grantCommand returns the command line that gives a client a grant.
func grantCommand(holder pki.Client, grant api.AccessGrant) string {
	words := []string{"tidal access grant", holder.Name + "=" + holder.Role}
	for _, table := range grant.Tables {
		words = append(words, "--table", shelltext.Quote(table))
	}
	if grant.Etcd {
		words = append(words, "--etcd")
	}
	return strings.Join(words, " ")
}

// accessOf returns the grants of a client, or nil if the default holds for it.
func accessOf(list *api.AccessList, name string) *api.Access {
	i := slices.IndexFunc(list.Clients, func(access api.Access) bool { return access.Client == name })
	if i < 0 {
		return nil
	}
	return &list.Clients[i]
}

// checkKeepsRights returns an error if a grant would reduce the client's existing rights. A grant
// applies to all of a client's certificates, not only to the new one.
func checkKeepsRights(list *api.AccessList, holder pki.Client, grant api.AccessGrant) error {
	has := accessOf(list, holder.Name)
	if has == nil {
		return nil
	}

	role, _ := api.ParseRole(holder.Role) // Signing refuses an unknown role.
	losesTables := has.HasAllTables() && !slices.Contains(grant.Tables, api.AllTables)
	losesRole := slices.ContainsFunc(grant.Tables, func(table string) bool { return has.RoleOn(table) > role })
	if !losesTables && !losesRole {
		return nil
	}
	err := fmt.Errorf("--table would take rights from client %s, for all of its certificates", has.Client)
	return fault.WithHint(fault.WithCode(fault.Refused, err), "choose another name, or leave out --table; `tidal access grant` changes the rights of an existing client")
}

// grantTables gives a client its role on the tables of a grant. list has the grants from before.
func grantTables(ctx context.Context, notes phrase.Notes, cl *client.Client, list *api.AccessList, holder pki.Client, grant api.AccessGrant) error {
	grant.Role = holder.Role
	warnOfWritingReader(notes, list, holder)
	impact.WarnOfGrant(ctx, notes, cl, holder.Name, grant)
	result, err := cl.Grant(ctx, holder.Name, grant)
	if err != nil {
		return fmt.Errorf("grant client %s its tables: %w", holder.Name, err)
	}

	var tables []string
	for _, granted := range result.Access.Grants {
		tables = append(tables, granted.Table)
	}
	if result.Access.HasAllTables() {
		notes.Notef("client %s reaches every table, with all of its certificates", holder.Name)
	} else {
		notes.Notef("client %s reaches only these tables, with all of its certificates: %s", holder.Name, phrase.FirstFew(tables))
	}
	if len(result.Unconfirmed) > 0 {
		notes.Notef("warning: these nodes enforce that once they have caught up: %s", phrase.FirstFew(result.Unconfirmed))
	}

	impact.WarnOfAbsentTables(ctx, notes, cl, holder.Name, grant.Tables)
	return nil
}

// noteAccess says how a client without a table gets one, and warns if it reaches every table instead.
func noteAccess(notes phrase.Notes, list *api.AccessList, holder pki.Client) {
	has := accessOf(list, holder.Name)
	switch {
	case has == nil && !list.NoAccess:
		notes.Notef("warning: client %s reaches every table; `tidal access grant %[1]s=%s --table NAME` confines it", holder.Name, holder.Role)
	case has == nil || len(has.Grants) == 0:
		notes.Notef("note: client %s reaches no table until `tidal access grant %[1]s=%s --table NAME`", holder.Name, holder.Role)
	default:
		warnOfWritingReader(notes, list, holder)
	}
}

// warnOfWritingReader warns that a grant takes the place of the role in a certificate.
func warnOfWritingReader(notes phrase.Notes, list *api.AccessList, holder pki.Client) {
	has := accessOf(list, holder.Name)
	writes := func(granted api.TableGrant) bool { return granted.Role == api.RoleWriter.String() }
	if has != nil && holder.Role == api.RoleReader.String() && slices.ContainsFunc(has.Grants, writes) {
		notes.Notef("warning: client %s has a grant as writer, which holds for this reader too: see `tidal access list %[1]s`", holder.Name)
	}
}
