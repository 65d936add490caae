package tables

import (
	"context"
	"fmt"
	"io"
	"slices"
	"strconv"
	"strings"

	"github.com/urfave/cli/v2"

	"tidal/cmd/tidal/internal/commands/prefer"
	"tidal/cmd/tidal/internal/console"
	"tidal/cmd/tidal/internal/listing"
	"tidal/node/api"
	"tidal/node/client"
	"tidal/node/inquiry"
	"tidal/node/kit/fault"
	"tidal/roll/impact"
)

// app is the receiver of the commands in this package.
type app struct{ console.App }

// Command returns `tidal tables`.
func Command(sh console.App) *cli.Command {
	a := &app{sh}
	return &cli.Command{
		Name:  "tables",
		Usage: "create, list, limit, move and remove tables",
		Subcommands: []*cli.Command{
			{
				Name:   "list",
				Usage:  "list the tables with their owners and sizes",
				Flags:  append(console.ConnectFlags(), console.OutputFlag()),
				Action: a.tablesList,
			},
			{
				Name:      "create",
				Usage:     "create a table",
				UsageText: "tidal tables create NAME [--replicas N] [--history RETENTION | --no-history]",
				Description: "A table has history, which gives it watches, transactions, leases and undo. Returns once every live node can\n" +
					"route to the table. An existing table with the same settings is no error.",
				Flags: append(console.ConnectFlags(), console.OutputFlag(),
					&cli.IntFlag{Name: "replicas", Usage: "keep `N` replicas of the table", DefaultText: "3, or the number of nodes if that is less"},
					&cli.StringFlag{Name: "history", Usage: "keep past revisions for `RETENTION`: above 10m, or manual", DefaultText: string(api.HistoryDefault)},
					&cli.BoolFlag{Name: "no-history", Usage: "keep no past revisions, for bulk data"}),
				Action: a.tablesCreate,
			},
			{
				Name:      "show",
				Usage:     "show a table's owner, size and replicas",
				UsageText: "tidal tables show NAME",
				Flags:     append(console.ConnectFlags(), console.OutputFlag()),
				Action:    a.tablesDescribe,
			},
			a.tablesUsageCommand(),
			a.tablesMoveCommand(),
			a.tablesReplicasCommand(),
			a.tablesHistoryCommand(),
			a.tablesReadOnlyCommand(),
			a.tablesLimitCommand(),
			a.tablesCompactCommand(),
			a.tablesHandoverCommand(),
			prefer.TablesCommand(a.App),
			a.tablesCheckCommand(),
			{
				Name:      "remove",
				Usage:     "remove a table with all of its rows",
				UsageText: "tidal tables remove NAME [--yes]",
				Flags:     append(console.ConnectFlags(), &cli.BoolFlag{Name: "yes", Usage: "skip the confirmation"}),
				Action:    a.tablesDrop,
			},
		},
	}
}

func (a *app) tablesList(c *cli.Context) error {
	o, err := a.Open(c)
	if err != nil {
		return err
	}
	defer o.Client.Close()
	s, err := o.Client.BestStatus(c.Context, inquiry.AllTables())
	if err != nil {
		return fmt.Errorf("list the tables: %w", err)
	}
	if o.Format == console.FormatJSON {
		return a.WriteJSON(api.TableList{Tables: s.Tables})
	}
	return listing.WriteTables(a.App, s.Tables)
}

func (a *app) tablesCreate(c *cli.Context) error {
	args, err := console.TableArgs(c, "NAME")
	if err != nil {
		return err
	}
	replicas := c.Int("replicas")
	if c.IsSet("replicas") && (replicas < 1 || replicas > api.MaxReplicas) {
		return fault.Usagef("tables create: --replicas is %d: want 1 to %d", replicas, api.MaxReplicas)
	}
	history := api.History(c.String("history"))
	if _, err = history.Retention(); err != nil && c.IsSet("history") {
		return fault.WithCode(fault.Usage, err)
	}
	settings := api.TableSettings{Replicas: replicas, History: history, NoHistory: c.Bool("no-history")}
	if settings.NoHistory && c.IsSet("history") {
		return fault.Usagef("tables create: --history and --no-history exclude each other")
	}
	cl, err := a.ConnectToChange(c)
	if err != nil {
		return err
	}
	defer cl.Close()
	table, created, err := cl.PutTable(c.Context, args[0], settings)
	if err != nil {
		return fmt.Errorf("create table %s: %w", args[0], err)
	}
	if created {
		a.Notef("table %s is created", table.Name)
	} else {
		a.Notef("table %s already exists with these settings", table.Name)
	}
	if settings.TakesDefaultHistory() && table.History == "" {
		a.Notef("it has no history, so its changes cannot be undone; `tidal tables history %s %s` turns that on", table.Name, api.HistoryDefault)
	}
	return a.printTable(console.Format(c), table)
}

func (a *app) tablesDescribe(c *cli.Context) error {
	o, err := a.Open(c, "NAME")
	if err != nil {
		return err
	}
	defer o.Client.Close()
	if err = api.CheckTable(o.Args[0]); err != nil {
		return fault.WithCode(fault.Usage, err)
	}
	table, err := tableWithState(c.Context, o.Client, o.Args[0])
	if err != nil {
		return fmt.Errorf("describe table %s: %w", o.Args[0], err)
	}
	if o.Format == console.FormatJSON {
		return a.WriteJSON(table)
	}
	if err = listing.WriteTables(a.App, []api.Table{table}); err != nil {
		return err
	}
	if _, err = io.WriteString(a.Stdout, "\n"); err != nil {
		return err
	}
	var rows [][]string
	for _, r := range slices.SortedFunc(slices.Values(table.Replicas), func(x, y api.Replica) int { return strings.Compare(x.Node, y.Node) }) {
		lag := "-"
		if r.Lag != nil {
			lag = strconv.FormatInt(*r.Lag, 10)
		}
		rows = append(rows, []string{r.ID, r.Node, strconv.FormatBool(r.Voter), strconv.FormatBool(r.Live), lag})
	}
	err = a.WriteTable([]string{"RAFT ID", "NODE", "VOTER", "LIVE", "LAG"}, rows)
	if err != nil || !hasLimits(&table) {
		return err
	}
	if _, err := io.WriteString(a.Stdout, "\n"); err != nil {
		return err
	}
	return listing.WriteLimits(a.App, &table)
}

// hasLimits reports whether an operator has set a limit that holds for a table.
func hasLimits(table *api.Table) bool {
	defaultKeep := api.TableLimits{Keep: table.History.DefaultKeep()}
	return table.InForce != api.TableLimits{} && table.InForce != defaultKeep
}

// tableWithState returns a table with its state. A table that is too new for the status is
// returned without a state.
func tableWithState(ctx context.Context, cl *client.Client, name string) (api.Table, error) {
	s, err := cl.BestStatus(ctx, api.TableQuery{Filter: "name=" + name, Limit: 1})
	if err != nil {
		return api.Table{}, err
	}
	if len(s.Tables) == 0 {
		return cl.Table(ctx, name)
	}
	return s.Tables[0], nil
}

func (a *app) tablesDrop(c *cli.Context) error {
	args, err := console.TableArgs(c, "NAME")
	if err != nil {
		return err
	}
	name := args[0]
	cl, err := a.ConnectToChange(c)
	if err != nil {
		return err
	}
	defer cl.Close()
	impact.WarnOfRefusals(c.Context, a, cl, func(t api.ClientTraffic) bool { return t.Table == name })
	if err := a.Confirm(c, "This drops table "+name+" with all of its rows.", name); err != nil {
		return err
	}
	if err := cl.DropTable(c.Context, name); err != nil {
		return fmt.Errorf("drop table %s: %w", name, err)
	}
	a.Notef("table %s is dropped", name)
	a.noteGrants(c, cl, name)
	return nil
}

// printTable prints one table in the given format.
func (a *app) printTable(format string, t api.Table) error {
	if format == console.FormatJSON {
		return a.WriteJSON(t)
	}
	return listing.WriteTables(a.App, []api.Table{t})
}

// noteGrants names the clients whose grants outlive a dropped table. It says nothing if it cannot learn them.
func (a *app) noteGrants(c *cli.Context, cl *client.Client, table string) {
	list, _ := cl.Access(c.Context) // the table is dropped already
	var names []string
	for i := range list.Clients {
		if !list.Clients[i].HasAllTables() && list.Clients[i].RoleOn(table) != api.RoleNone {
			names = append(names, list.Clients[i].Client)
		}
	}
	if len(names) > 0 {
		a.Notef("the grants of %s stay, and apply to a new table of this name; `tidal access revoke` ends them", strings.Join(names, ", "))
	}
}
