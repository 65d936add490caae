package access

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/urfave/cli/v2"

	"tidal/cmd/tidal/internal/console"
	"tidal/cmd/tidal/internal/listing"
	"tidal/node/api"
	"tidal/node/client"
	"tidal/node/inquiry"
	"tidal/node/kit/fault"
	"tidal/node/kit/phrase"
	"tidal/roll/certs/authority"
	"tidal/roll/impact"
)

const unconfirmedHelp = "Every node enforces the change when the command returns. If one does not confirm that, the command names it and\n" +
	"exits with 6."

// app is the receiver of the commands in this package.
type app struct{ console.App }

// Command returns `tidal access`.
func Command(sh console.App) *cli.Command {
	a := &app{sh}
	flags := func(own ...cli.Flag) []cli.Flag {
		return append(append(console.ConnectFlags(), console.OutputFlag()), own...)
	}
	return &cli.Command{
		Name:  "access",
		Usage: "give clients their tables",
		Description: "A client has only the roles that it is granted, on every protocol. Without grants it reaches no table, unless it is\n" +
			"an admin or `tidal access default` shows all. CLIENT is the name in its certificate.",
		Subcommands: []*cli.Command{
			{
				Name: "list", Usage: "list the grants, and the known clients that have none", UsageText: "tidal access list [CLIENT]",
				Flags: flags(), Action: a.accessList,
			},
			{
				Name: "grant", Usage: "give a client a role on a table",
				UsageText: "tidal access grant CLIENT=ROLE --table NAME [--etcd]",
				Description: "The role is reader or writer, and replaces an earlier role on the table. It also replaces a grant on '*', or\n" +
					"the default all. A grant belongs to the table's name: it may precede the table, and outlives it.\n\n" + unconfirmedHelp,
				Flags: flags(
					&cli.StringSliceFlag{Name: "table", Usage: "grant the table `NAME` (may be repeated), or '*' for all tables"},
					&cli.BoolFlag{Name: "etcd", Usage: "send the client's etcd calls to this table"}),
				Action: a.accessGrant,
			},
			{
				Name: "revoke", Usage: "take grants from a client",
				UsageText:   "tidal access revoke CLIENT --table NAME | --all",
				Description: "The client's watches and exports of the table end. Without any grant it reaches no table.\n\n" + unconfirmedHelp,
				Flags: flags(
					&cli.StringSliceFlag{Name: "table", Usage: "revoke the grant on the table `NAME` (may be repeated)"},
					&cli.BoolFlag{Name: "all", Usage: "leave the client without any table, also one that had no grants"},
					&cli.BoolFlag{Name: "force", Usage: "go on even if the client is unknown, so that a misspelt name goes unnoticed"}),
				Action: a.accessRevoke,
			},
			{
				Name: "reset", Usage: "forget a client's grants, so that the default holds for it",
				UsageText: "tidal access reset CLIENT [--yes]",
				Flags:     flags(&cli.BoolFlag{Name: "yes", Usage: "skip the confirmation"}),
				Action:    a.accessReset,
			},
			{
				Name: "default", Usage: "show or set what a client without grants reaches",
				UsageText: "tidal access default [none|all] [--yes]",
				Description: "A new cluster has none: a client reaches no table until its first grant. Admins are exempt. After a change from\n" +
					"all to none, the clients that the cluster knows of keep every table, by a grant on '*'.\n\n" + unconfirmedHelp,
				Flags:  flags(&cli.BoolFlag{Name: "yes", Usage: "skip the confirmation of all, or of none while a node is silent"}),
				Action: a.accessDefault,
			},
		},
	}
}

// clientArg returns the only argument, a client's name.
func clientArg(c *cli.Context) (string, error) {
	args, err := console.Args(c, "CLIENT")
	if err != nil {
		return "", err
	}
	return args[0], checkClient(args[0])
}

func checkClient(name string) error {
	err := fault.WithCode(fault.Usage, api.CheckClient(name))
	if strings.ContainsAny(name, "/=") {
		return fault.WithHint(err, "write the client's name alone, as `tidal access list` shows it")
	}
	return err
}

func (a *app) accessGrant(c *cli.Context) error {
	args, err := console.Args(c, "CLIENT=ROLE")
	if err != nil {
		return err
	}
	name, role, _ := strings.Cut(args[0], "=")
	if err = checkClient(name); err != nil {
		return err
	}
	if !c.IsSet("table") || role == "" {
		return fault.WithHint(fault.Usagef("access grant: a role and --table are required"), "as in `tidal access grant "+name+"="+cmp.Or(role, "writer")+" --table invoices`")
	}
	g := api.AccessGrant{Tables: c.StringSlice("table"), Role: role, Etcd: c.Bool("etcd")}
	if err = g.Check(); err != nil {
		return fault.WithCode(fault.Usage, err)
	}
	return a.changeAccess(c, name, func(cl *client.Client) (api.AccessResult, error) {
		impact.WarnOfGrant(c.Context, a, cl, name, g)
		known, _, _ := inquiry.KnownClients(c.Context, cl) // the grant reports a failure
		reads := func(k inquiry.KnownClient) bool { return k.Client == name && k.Lowest == api.RoleReader }
		if role == api.RoleWriter.String() && slices.ContainsFunc(known, reads) {
			a.Notef("warning: client %s has a certificate as reader, which this grant lets write", name)
		}
		result, failed := cl.Grant(c.Context, name, g)
		if failed == nil {
			impact.WarnOfAbsentTables(c.Context, a, cl, name, g.Tables)
		}
		return result, failed
	})
}

func (a *app) accessRevoke(c *cli.Context) error {
	name, err := clientArg(c)
	if err != nil {
		return err
	}
	r := api.AccessRevocation{Tables: c.StringSlice("table"), All: c.Bool("all")}
	if r.All == (len(r.Tables) > 0) {
		return fault.Usagef("access revoke: give either --table or --all")
	}
	if err = r.Check(); err != nil {
		return fault.WithCode(fault.Usage, err)
	}
	return a.changeAccess(c, name, func(cl *client.Client) (api.AccessResult, error) {
		if unknown := a.checkRevokedClient(c, cl, name); unknown != nil {
			return api.AccessResult{}, unknown
		}
		if unknown := inquiry.CheckRevokedTables(c.Context, cl, name, r.Tables); unknown != nil {
			return api.AccessResult{}, unknown
		}
		all := r.All || slices.Contains(r.Tables, api.AllTables)
		if all {
			impact.WarnOfConfinement(c.Context, a, cl, name)
		}
		impact.WarnOfRefusals(c.Context, a, cl, func(t api.ClientTraffic) bool { return t.Client == name && (all || slices.Contains(r.Tables, t.Table)) })
		return cl.RevokeGrants(c.Context, name, r)
	})
}

// checkRevokedClient refuses a name that has no grants and is no known client. If it is misspelt, the client that was
// meant would keep its tables.
func (a *app) checkRevokedClient(c *cli.Context, cl *client.Client, name string) error {
	list, err := cl.Access(c.Context)
	if err != nil {
		return err
	}
	hasGrants := slices.ContainsFunc(list.Clients, func(x api.Access) bool { return x.Client == name })
	if hasGrants || c.Bool("force") {
		return nil
	}

	known, _, err := inquiry.KnownClients(c.Context, cl)
	if err != nil {
		return err
	}
	// A cluster without TLS knows no client.
	if len(known) == 0 || inquiry.IsKnown(a.withIssued(c, known), name) {
		return nil
	}
	return fault.WithHint(fault.WithCode(fault.Failed, errors.New("the cluster knows no such client")),
		"`tidal access list` has the names; --force closes out a client that has not connected yet")
}

func (a *app) accessReset(c *cli.Context) error {
	name, err := clientArg(c)
	if err != nil {
		return err
	}
	return a.changeAccess(c, name, func(cl *client.Client) (api.AccessResult, error) {
		list, failed := cl.Access(c.Context)
		if list.NoAccess {
			impact.WarnOfRefusals(c.Context, a, cl, func(t api.ClientTraffic) bool { return t.Client == name })
			impact.WarnOfConfinement(c.Context, a, cl, name)
		}
		if failed == nil {
			failed = a.Confirm(c, "Without grants, client "+name+" "+defaultRights(list.NoAccess)+".", name)
		}
		if failed != nil {
			return api.AccessResult{}, failed
		}
		return cl.ResetAccess(c.Context, name)
	})
}

// changeAccess makes a change and prints the client's access after it.
func (a *app) changeAccess(c *cli.Context, name string, change func(*client.Client) (api.AccessResult, error)) error {
	cl, err := a.ConnectToChange(c)
	if err != nil {
		return err
	}
	defer cl.Close()
	result, err := change(cl)
	if err != nil {
		return fmt.Errorf("change the access of client %s: %w", name, err)
	}
	if !result.Changed {
		a.Notef("nothing had to be changed")
	}
	a.recordGrants(c, cl)
	return cmp.Or(a.printResult(c, cl, name, &result), listing.Unconfirmed(result.Unconfirmed))
}

// recordGrants copies the grants into the authority's directory, if this machine has that. The change is in force either
// way, so a failure is a warning.
func (a *app) recordGrants(c *cli.Context, cl *client.Client) {
	target, _ := a.Target(c) // The command has already used it.
	dir := authority.DirectoryOf(target)
	if dir == "" {
		return
	}

	if err := authority.RecordGrants(c.Context, cl, dir); err != nil {
		a.Notef("warning: %s lacks this change, which the restore of an earlier backup would then undo: %v", dir, err)
	}
}

func (a *app) printResult(c *cli.Context, cl *client.Client, name string, result *api.AccessResult) error {
	// These two only add to the notes, and the change is made.
	list, _ := cl.Access(c.Context)
	known, _, _ := inquiry.KnownClients(c.Context, cl)
	known = a.withIssued(c, known)
	if result.Access != nil && len(known) > 0 && !inquiry.IsKnown(known, name) {
		defer a.noteUnknown(name, known, &list)
	}
	switch {
	case console.Format(c) == console.FormatJSON:
		return a.WriteJSON(result)
	case result.Access == nil:
		a.Notef("client %s %s", name, defaultRights(list.NoAccess))
		return nil
	case len(result.Access.Grants) == 0:
		a.Notef("client %s reaches no table", name)
		return nil
	case result.Access.HasAllTables():
		a.Notef("client %s reaches every table", name)
	default:
		a.Notef("client %s reaches only these tables", name)
	}
	return a.writeListing(c, cl, &accessList{AccessList: api.AccessList{Clients: []api.Access{*result.Access}}}, known)
}

// noteUnknown warns of a name that may be a typing error, which leaves the client that was meant as it is.
func (a *app) noteUnknown(name string, known []inquiry.KnownClient, list *api.AccessList) {
	a.Notef("warning: client %s is unknown: it is not enrolled, was not issued here, and has not connected. If the name is wrong, `tidal access reset %[1]s` forgets it", name)
	open := slices.DeleteFunc(inquiry.WithoutGrants(known, list.Clients), inquiry.IsAdmin)
	if len(open) > 0 && !list.NoAccess {
		a.Notef("these clients have no grants, and reach every table: %s", phrase.FirstFew(inquiry.NamesOf(open)))
	}
}
