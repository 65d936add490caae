package access

import (
	"cmp"
	"fmt"
	"slices"

	"github.com/urfave/cli/v2"

	"tidal/cmd/tidal/internal/console"
	"tidal/cmd/tidal/internal/listing"
	"tidal/node/api"
	"tidal/node/client"
	"tidal/node/inquiry"
	"tidal/node/kit/fault"
	"tidal/node/kit/phrase"
)

func (a *app) accessDefault(c *cli.Context) error {
	args, err := console.Args(c, "[none|all]")
	if err != nil {
		return err
	}
	if len(args) > 0 && args[0] != "none" && args[0] != "all" {
		return fault.Usagef("access default: %q is neither none nor all", args[0])
	}
	cl, err := a.ConnectFor(c, len(args) > 0)
	if err != nil {
		return err
	}
	defer cl.Close()
	var result api.DefaultsResult
	if result.Defaults, err = cl.Defaults(c.Context); err != nil {
		return fmt.Errorf("ask for the default: %w", err)
	}
	if len(args) > 0 {
		if result, err = a.setDefault(c, cl, result.Defaults.NoAccess, args[0] == "none"); err != nil {
			return err
		}
		a.recordGrants(c, cl)
	}
	a.Notef("a client without grants %s", defaultRights(result.Defaults.NoAccess))
	switch {
	case console.Format(c) == console.FormatJSON:
		err = a.WriteJSON(result)
	case result.Defaults.NoAccess:
		_, err = fmt.Fprintln(a.Stdout, "none")
	default:
		_, err = fmt.Fprintln(a.Stdout, "all")
	}
	return cmp.Or(err, listing.Unconfirmed(result.Unconfirmed))
}

func (a *app) setDefault(c *cli.Context, cl *client.Client, was, noAccess bool) (result api.DefaultsResult, err error) {
	switch {
	case was && !noAccess:
		err = a.Confirm(c, "This gives every client without grants its certificate's role on every table.", "all")
	case !was && noAccess:
		a.Notef("note: an archiver or a backup job that the cluster does not know yet fails until `tidal access grant CLIENT=reader --table '*'`")
		err = a.keepKnownClients(c, cl)
	}
	if err != nil {
		return result, err
	}
	if result, err = cl.SetDefaults(c.Context, api.DefaultsChange{NoAccess: &noAccess}); err != nil {
		return result, fmt.Errorf("change the default: %w", err)
	}
	return result, nil
}

// keepKnownClients grants all tables to the clients that rely on the default, so that closing it stops no application.
func (a *app) keepKnownClients(c *cli.Context, cl *client.Client) error {
	list, err := cl.Access(c.Context)
	if err != nil {
		return fmt.Errorf("list the grants: %w", err)
	}
	known, silent, err := inquiry.KnownClients(c.Context, cl)
	if err != nil {
		return err
	}
	open := inquiry.WithoutGrants(known, list.Clients)
	for _, k := range open {
		if k.Lowest.String() != k.Role {
			err = fmt.Errorf("the default is unchanged: client %s has certificates as %s and as %s, and a grant has one role", k.Client, k.Lowest, k.Role)
			return fault.WithHint(fault.WithCode(fault.Refused, err), "choose the role with `tidal access grant "+k.Client+"=ROLE --table '*'`")
		}
	}
	if len(silent) > 0 {
		a.Notef("warning: this closes out the clients that have connected only to nodes that do not answer: %s", phrase.FirstFew(silent))
		if err = a.Confirm(c, "To keep those clients, start the nodes first.", "none"); err != nil {
			return err
		}
	}
	kept := slices.DeleteFunc(open, inquiry.IsAdmin)
	for _, k := range kept {
		all := api.Access{Client: k.Client, Grants: []api.TableGrant{{Table: api.AllTables, Role: k.Role}}, Etcd: api.DefaultEtcdTable}
		if _, err = cl.PutAccess(c.Context, all); err != nil && api.CodeOf(err) != api.CodePreconditionFailed { // it has just got grants
			return fmt.Errorf("the default is unchanged: keep the access of client %s: %w", k.Client, err)
		}
	}
	if len(kept) > 0 {
		a.Notef("these clients keep every table, by a grant on %q: %s", api.AllTables, phrase.FirstFew(inquiry.NamesOf(kept)))
		a.Notef("`tidal access grant` confines each of them, and `tidal access revoke CLIENT --all` closes one out")
	}
	return nil
}
