package tables

import (
	"cmp"
	"fmt"
	"io"
	"math"
	"strconv"

	"github.com/urfave/cli/v2"

	"tidal/cmd/tidal/internal/console"
	"tidal/node/api"
	"tidal/node/kit/bytesize"
	"tidal/node/kit/fault"
	"tidal/node/kit/phrase"
	"tidal/node/kit/plural"
)

func (a *app) tablesUsageCommand() *cli.Command {
	return &cli.Command{
		Name:      "usage",
		Usage:     "show what fills a table, and which keys are hot",
		UsageText: "tidal tables usage NAME [--depth N] [--separator TEXT] [--limit N]",
		Description: "It reads one replica slowly, and may take minutes for a large table. Bytes are those of keys and values, before\n" +
			"compression. HISTORY is what a compaction would free. A key counts for its longest prefix alone.",
		Flags: append(console.ConnectFlags(), console.OutputFlag(),
			&cli.IntFlag{Name: "depth", Usage: "group the keys by their first `N` parts", Value: 1},
			&cli.StringFlag{Name: "separator", Usage: "`TEXT` that ends a part of a key", Value: "/"},
			&cli.IntFlag{Name: "limit", Usage: "show the `N` largest prefixes; 0 shows up to 1000", Value: 20}),
		Action: a.tablesUsage,
	}
}

func (a *app) tablesUsage(c *cli.Context) error {
	args, err := console.TableArgs(c, "NAME")
	if err != nil {
		return err
	}
	query := api.KeyUsageQuery{Depth: c.Int("depth"), Separator: c.String("separator")}
	limit := c.Int("limit")
	switch {
	case query.Depth < 0 || query.Depth > api.MaxUsageDepth:
		return fault.Usagef("tables usage: --depth is %d: want 0 to %d", query.Depth, api.MaxUsageDepth)
	case query.Separator == "" || len(query.Separator) > api.MaxUsageSeparator:
		return fault.Usagef("tables usage: --separator has %d bytes: want 1 to %d", len(query.Separator), api.MaxUsageSeparator)
	case limit < 0:
		return fault.Usagef("tables usage: --limit is %d: want 0 or more", limit)
	}
	cl, err := a.Connect(c)
	if err != nil {
		return err
	}
	defer cl.Close()
	usage, err := cl.KeyUsage(c.Context, args[0], query)
	if err != nil {
		return fmt.Errorf("read the usage of table %s: %w", args[0], err)
	}
	json := console.Format(c) == console.FormatJSON
	if !json || c.IsSet("limit") {
		keepLargest(&usage, cmp.Or(limit, math.MaxInt))
	}
	if json {
		return a.WriteJSON(usage)
	}
	return a.printUsage(&usage)
}

// keepLargest moves the prefixes beyond a number to the rest.
func keepLargest(u *api.KeyUsage, prefixes int) {
	prefixes = min(prefixes, len(u.Prefixes))
	for i := range u.Prefixes[prefixes:] {
		u.Rest.Add(&u.Prefixes[prefixes+i])
		u.OtherPrefixes++
	}
	u.Prefixes = u.Prefixes[:prefixes]
}

func (a *app) printUsage(u *api.KeyUsage) error {
	prefixes := u.Prefixes
	if u.OtherPrefixes > 0 {
		u.Rest.Name = fmt.Sprintf("(%d more)", u.OtherPrefixes)
		prefixes = append(prefixes, u.Rest)
	}
	u.Total.Name = "(total)"
	err := a.writeFigures("PREFIX", append(prefixes, u.Total))
	for _, list := range []struct {
		heading string
		keys    []api.KeyFigures
	}{{"LARGEST KEYS", u.Largest}, {"HOTTEST KEYS", u.Hottest}} {
		if err != nil || len(list.keys) == 0 {
			continue
		}
		if _, err = io.WriteString(a.Stdout, "\n"); err == nil {
			err = a.writeFigures(list.heading, list.keys)
		}
	}
	a.Notef("table %s counts %s towards a size limit", u.Table, bytesize.Text(u.Used))
	if u.Leases > 0 {
		a.Notef("that includes %s: `tidal leases list %s` shows them", plural.Count(int(u.Leases), "lease"), u.Table)
	}
	if u.Compacted > 0 {
		a.Notef("%s of compacted history are freed within 2 minutes, and count against twice the limit until then", bytesize.Text(u.Compacted))
	}
	if u.Sampled {
		a.Notef("it has no history, so its changes are estimated from a few seconds")
	}
	return err
}

func (a *app) writeFigures(heading string, list []api.KeyFigures) error {
	rows := make([][]string, len(list))
	for i, f := range list {
		rows[i] = []string{
			cmp.Or(phrase.Clipped(f.Name), "(no prefix)"), strconv.FormatInt(f.Rows, 10), bytesize.Text(f.Bytes), bytesize.Text(f.History), strconv.FormatInt(f.Changes, 10),
		}
	}
	return a.WriteTable([]string{heading, "ROWS", "BYTES", "HISTORY", "CHANGES/MIN"}, rows)
}

func (a *app) tablesCheckCommand() *cli.Command {
	return &cli.Command{
		Name:      "check",
		Usage:     "compare the replicas of a table",
		UsageText: "tidal tables check NAME",
		Description: "Compares the rows and all other state of the replicas at one position in the table's log. Each node reads\n" +
			"its whole replica, at up to 64 MiB a second, while requests continue. The exit code is 1 if replicas\n" +
			"differ, and 10 if a replica could not be compared.",
		Flags:  append(console.ConnectFlags(), console.OutputFlag()),
		Action: a.tablesCheck,
	}
}

func (a *app) tablesCheck(c *cli.Context) error {
	o, err := a.Open(c, "NAME")
	if err != nil {
		return err
	}
	defer o.Client.Close()
	if err = api.CheckTable(o.Args[0]); err != nil {
		return fault.WithCode(fault.Usage, err)
	}
	check, err := o.Client.CheckTable(c.Context, o.Args[0])
	if err != nil {
		return fmt.Errorf("check table %s: %w", o.Args[0], err)
	}
	if o.Format == console.FormatJSON {
		err = a.WriteJSON(check)
	} else {
		err = a.WriteTable([]string{"NODE", "RAFT ID", "STATE", "HASH", "WHY"}, checkRows(check.Replicas))
	}
	if err != nil {
		return err
	}
	return checkError(&check)
}

// checkRows returns a row for each replica, with an abbreviated hash.
func checkRows(replicas []api.CheckedReplica) [][]string {
	rows := make([][]string, len(replicas))
	for i, r := range replicas {
		rows[i] = []string{r.Node, r.ID, string(r.State), phrase.OrDash(r.Hash[:min(len(r.Hash), 16)]), phrase.OrDash(r.Why)}
	}
	return rows
}

// checkError returns the error of a check that found a problem.
func checkError(check *api.TableCheck) error {
	if n := check.Count(api.ReplicaDiffers); n > 0 {
		return fault.WithHint(fmt.Errorf("%d of the %d replicas of table %s differ at %s", n, len(check.Replicas), check.Table, check.Position),
			"a replica that differs from the others is rebuilt by moving it: tidal tables move "+check.Table+" --from NODE --to ANOTHER")
	}
	if n := check.Count(api.ReplicaUnchecked); n > 0 {
		return fault.WithCode(fault.Degraded, fmt.Errorf("%d of the %d replicas of table %s could not be compared", n, len(check.Replicas), check.Table))
	}
	return nil
}
