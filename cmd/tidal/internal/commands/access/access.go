package access

import (
	"fmt"
	"slices"
	"strings"

	"github.com/urfave/cli/v2"

	"tidal/cmd/tidal/internal/shell"
	"tidal/node/api"
	"tidal/node/client"
)

const unconfirmedHelp = "Every node enforces the change when the command returns. If one does not confirm that, the command names it and\n" +
	"exits with 6."

// app is the receiver of the commands in this package.
type app struct{ shell.App }

// Command returns `tidal access`.
func Command(sh shell.App) *cli.Command {
	a := &app{sh}
	flags := func(own ...cli.Flag) []cli.Flag {
		return append(append(shell.ConnectFlags(), shell.OutputFlag()), own...)
	}
	return &cli.Command{
		Name:  "access",
		Usage: "confine clients to single tables",
		Description: "A client without grants has its certificate's role on every table. From its first grant on, it has only the\n" +
			"granted roles, on every protocol. CLIENT is the name in its certificate. Grants need feature level 3.",
		Subcommands: []*cli.Command{
			{
				Name: "list", Usage: "list the grants", UsageText: "tidal access list [CLIENT]",
				Flags: flags(), Action: a.accessList,
			},
			{
				Name: "grant", Usage: "give a client a role on a table",
				UsageText: "tidal access grant CLIENT --table NAME --role ROLE [--etcd]",
				Description: "The first grant takes all other tables from the client. A grant belongs to the table's name: it may precede\n" +
					"the table, and outlives it.\n\n" + unconfirmedHelp,
				Flags: flags(
					&cli.StringSliceFlag{Name: "table", Usage: "grant the table `NAME` (may be repeated)"},
					&cli.StringFlag{Name: "role", Usage: "give the `ROLE` reader or writer, in place of an earlier one"},
					&cli.BoolFlag{Name: "etcd", Usage: "send the client's etcd calls to this table"}),
				Action: a.accessGrant,
			},
			{
				Name: "revoke", Usage: "take grants from a client",
				UsageText:   "tidal access revoke CLIENT --table NAME | --all",
				Description: "The client's watches and exports of the table end. Without any grant it reaches no table.\n\n" + unconfirmedHelp,
				Flags: flags(
					&cli.StringSliceFlag{Name: "table", Usage: "revoke the grant on the table `NAME` (may be repeated)"},
					&cli.BoolFlag{Name: "all", Usage: "leave the client without any table, also one that had no grants"}),
				Action: a.accessRevoke,
			},
			{
				Name: "reset", Usage: "forget a client's grants, which opens every table to it",
				UsageText: "tidal access reset CLIENT [--yes]",
				Flags:     flags(&cli.BoolFlag{Name: "yes", Usage: "skip the confirmation"}),
				Action:    a.accessReset,
			},
		},
	}
}

// clientArg returns the only argument, a client's name.
func clientArg(c *cli.Context) (string, error) {
	args, err := shell.Args(c, "CLIENT")
	if err != nil {
		return "", err
	}
	return args[0], shell.WithCode(shell.ExitUsage, api.CheckClient(args[0]))
}

func (a *app) accessList(c *cli.Context) error {
	o, err := a.Open(c, "[CLIENT]")
	if err != nil {
		return err
	}
	defer o.Client.Close()
	if err = api.CheckClient(c.Args().First()); err != nil && len(o.Args) > 0 {
		return shell.WithCode(shell.ExitUsage, err)
	}
	list, err := o.Client.Access(c.Context)
	if err != nil {
		return fmt.Errorf("list the grants: %w", err)
	}
	subject := "no client has grants: each has"
	if len(o.Args) > 0 {
		subject = "client " + o.Args[0] + " has no grants, or they are hidden from client " + list.Caller + "; without grants it has"
		if !confined(list.Clients, list.Caller) {
			subject = "client " + o.Args[0] + " has no grants: it has"
		}
		list.Clients = slices.DeleteFunc(list.Clients, func(x api.Access) bool { return x.Client != o.Args[0] })
	}
	switch {
	case o.Format == shell.FormatJSON:
		return a.WriteJSON(list)
	case len(list.Clients) == 0:
		a.Notef("%s its certificate's role on every table", subject)
		return nil
	}
	return a.writeAccess(c, o.Client, list.Clients...)
}

func confined(list []api.Access, name string) bool {
	return slices.ContainsFunc(list, func(x api.Access) bool { return x.Client == name })
}

func (a *app) accessGrant(c *cli.Context) error {
	name, err := clientArg(c)
	if err != nil {
		return err
	}
	if !c.IsSet("table") || !c.IsSet("role") {
		return shell.Usagef("access grant: --table and --role are required")
	}
	g := api.AccessGrant{Tables: c.StringSlice("table"), Role: c.String("role"), Etcd: c.Bool("etcd")}
	if err = g.Check(); err != nil {
		return shell.WithCode(shell.ExitUsage, err)
	}
	return a.changeAccess(c, name, func(cl *client.Client) (api.AccessResult, error) { return cl.Grant(c.Context, name, g) })
}

func (a *app) accessRevoke(c *cli.Context) error {
	name, err := clientArg(c)
	if err != nil {
		return err
	}
	r := api.AccessRevocation{Tables: c.StringSlice("table"), All: c.Bool("all")}
	if r.All == (len(r.Tables) > 0) {
		return shell.Usagef("access revoke: give either --table or --all")
	}
	if err = r.Check(); err != nil {
		return shell.WithCode(shell.ExitUsage, err)
	}
	return a.changeAccess(c, name, func(cl *client.Client) (api.AccessResult, error) { return cl.RevokeGrants(c.Context, name, r) })
}

func (a *app) accessReset(c *cli.Context) error {
	name, err := clientArg(c)
	if err != nil {
		return err
	}
	return a.changeAccess(c, name, func(cl *client.Client) (api.AccessResult, error) {
		if failed := a.Confirm(c, "This gives client "+name+" its certificate's role on every table.", name); failed != nil {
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
	switch {
	case shell.Format(c) == shell.FormatJSON:
		err = a.WriteJSON(result)
	case result.Access == nil:
		a.Notef("client %s has its certificate's role on every table", name)
	case len(result.Access.Grants) == 0:
		a.Notef("client %s reaches no table", name)
	default:
		a.Notef("client %s reaches only these tables", name)
		err = a.writeAccess(c, cl, *result.Access)
	}
	if err != nil || len(result.Unconfirmed) == 0 {
		return err
	}
	err = fmt.Errorf("the change is stored, and %s did not confirm it: %s", shell.Quantity(len(result.Unconfirmed), "node"), strings.Join(result.Unconfirmed, ", "))
	return shell.WithHint(shell.WithCode(shell.ExitNotReady, err), "a node enforces it once it has caught up with the metadata; repeat the command to ask again")
}

// writeAccess prints grants, and marks those that cannot be used as they are meant.
func (a *app) writeAccess(c *cli.Context, cl *client.Client, list ...api.Access) error {
	tables, err := cl.Tables(c.Context)
	if err != nil {
		return fmt.Errorf("list the tables: %w", err)
	}
	history := map[string]api.History{}
	for _, t := range tables {
		history[t.Name] = t.History
	}
	var rows [][]string
	for _, x := range list {
		if len(x.Grants) == 0 {
			rows = append(rows, []string{x.Client, "-", "-", "-", "reaches no table"})
		}
		for _, g := range x.Grants {
			etcd, note := "-", "-"
			if g.Table == x.Etcd {
				etcd = "yes"
			}
			if h, exists := history[g.Table]; !exists {
				note = "the table does not exist"
			} else if h == "" && g.Table == x.Etcd {
				note = "etcd calls need a history table"
			}
			rows = append(rows, []string{x.Client, g.Table, g.Role, etcd, note})
		}
	}
	return a.WriteTable([]string{"CLIENT", "TABLE", "ROLE", "ETCD", "NOTE"}, rows)
}
