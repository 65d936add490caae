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
