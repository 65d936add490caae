package prefer

import (
	"cmp"
	"fmt"
	"strings"

	"github.com/urfave/cli/v2"

	"tidal/cmd/tidal/internal/console"
	"tidal/cmd/tidal/internal/listing"
	"tidal/node/api"
	"tidal/node/kit/escape"
	"tidal/node/kit/fault"
	"tidal/node/kit/phrase"
	"tidal/roll/impact"
)

// app is the receiver of the commands in this package.
type app struct{ console.App }

// ClusterCommand returns `tidal cluster prefer`.
func ClusterCommand(sh console.App) *cli.Command {
	a := &app{sh}
	return &cli.Command{
		Name:      "prefer",
		Usage:     "keep the owners of the tables in the zones near their clients",
		UsageText: "tidal cluster prefer [--zone ZONE]... [--none]",
		Description: "A table is owned in the first listed zone that has a serving replica, and otherwise by any node. No data moves.\n" +
			"Without a flag the command prints the list.",
		Flags:  flags("prefer no zone"),
		Action: a.preferForCluster,
	}
}

// TablesCommand returns `tidal tables prefer`.
func TablesCommand(sh console.App) *cli.Command {
	a := &app{sh}
	return &cli.Command{
		Name:        "prefer",
		Usage:       "keep the owner of one table in the zones near its clients",
		UsageText:   "tidal tables prefer NAME [--zone ZONE]... [--none]",
		Description: "The table's zones come before the zones of `tidal cluster prefer`. Without a flag the command shows the table.",
		Flags:       flags("remove the table's list"),
		Action:      a.preferForTable,
	}
}

func flags(noneUsage string) []cli.Flag {
	return append(console.ConnectFlags(), console.OutputFlag(),
		&cli.StringSliceFlag{Name: "zone", Usage: "a `ZONE` for the owners, the best first (may be repeated)"},
		&cli.BoolFlag{Name: "none", Usage: noneUsage})
}

// wantedZones returns the list of the flags, or nil if the command only shows the list.
func wantedZones(c *cli.Context) (*api.Zones, error) {
	zones := api.Zones(strings.Join(c.StringSlice("zone"), ","))
	switch {
	case c.Bool("none") && c.IsSet("zone"):
		return nil, fault.Usagef("prefer: --zone and --none exclude each other")
	case c.Bool("none"):
		return &zones, nil
	case !c.IsSet("zone"):
		return nil, nil
	case zones == "":
		return nil, fault.Usagef("prefer: --zone is empty: --none removes the list")
	}
	if err := zones.Check(); err != nil {
		return nil, fault.Usagef("prefer: --zone: %s", api.AsError(err).Message)
	}
	return &zones, nil
}

func (a *app) preferForCluster(c *cli.Context) error {
	if _, err := console.Args(c); err != nil {
		return fault.WithHint(err, "tidal cluster prefer --zone ZONE")
	}
	wanted, err := wantedZones(c)
	if err != nil {
		return err
	}
	cl, err := a.ConnectFor(c, wanted != nil)
	if err != nil {
		return err
	}
	defer cl.Close()
	if err = impact.CheckZones(c.Context, a, cl, wanted); err != nil {
		return err
	}
	var result api.DefaultsResult
	if wanted == nil {
		result.Defaults, err = cl.Defaults(c.Context)
	} else {
		result, err = cl.SetDefaults(c.Context, api.DefaultsChange{PreferredZones: wanted})
	}
	if err != nil {
		return fmt.Errorf("the preferred zones: %w", err)
	}
	if console.Format(c) == console.FormatJSON {
		err = a.WriteJSON(result)
	} else {
		_, err = fmt.Fprintln(a.Stdout, escape.Lines(phrase.OrDash(string(result.Defaults.PreferredZones))))
	}
	return cmp.Or(err, listing.Unconfirmed(result.Unconfirmed))
}

func (a *app) preferForTable(c *cli.Context) error {
	args, err := console.TableArgs(c, "NAME")
	if err != nil {
		return fault.WithHint(err, "tidal tables prefer NAME --zone ZONE")
	}
	wanted, err := wantedZones(c)
	if err != nil {
		return err
	}
	cl, err := a.ConnectFor(c, wanted != nil)
	if err != nil {
		return err
	}
	defer cl.Close()
	if err = impact.CheckZones(c.Context, a, cl, wanted); err != nil {
		return err
	}
	var table api.Table
	if wanted == nil {
		table, err = cl.Table(c.Context, args[0])
	} else {
		table, err = cl.SetPreferredZones(c.Context, args[0], *wanted)
	}
	if err != nil {
		return fmt.Errorf("the preferred zones of table %s: %w", args[0], err)
	}
	if status, failed := cl.Status(c.Context); failed == nil { // the change is made, so a failure only costs the warning
		listing.NoteFarTables(a.App, status.Members, []api.Table{table}, func(t api.Table) string { return t.Place })
	}
	if console.Format(c) == console.FormatJSON {
		return a.WriteJSON(table)
	}
	return listing.WriteTables(a.App, []api.Table{table})
}
