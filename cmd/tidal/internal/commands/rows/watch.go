package rows

import (
	"encoding/json"
	"fmt"
	"io"
	"strings"

	"github.com/urfave/cli/v2"

	"tidal/cmd/tidal/internal/shell"
	"tidal/node/api"
	"tidal/node/client"
)

func (a *app) rowsWatchCommand() *cli.Command {
	return &cli.Command{
		Name:      "watch",
		Usage:     "print the changes of a history table as they happen",
		UsageText: "tidal rows watch TABLE [KEY] [--prefix P] [--after VERSION] [-o wide|ndjson]",
		Description: "Prints each change once and in order, until it is interrupted. It resumes by itself when a node stops. A\n" +
			"line has the version, put or delete, the key and the value; -o wide does not shorten values. -o ndjson\n" +
			"prints one line for each revision, as the HTTP API does. --after with the last version continues a watch.",
		Flags: append(shell.RowFlags(), shell.FormatFlag(shell.FormatTable, shell.FormatWide, shell.FormatLines),
			&cli.StringFlag{Name: "prefix", Usage: "only keys that begin with `P`"},
			&cli.StringFlag{Name: "after", Usage: "begin with the changes after this `VERSION`", DefaultText: "now"},
			&cli.BoolFlag{Name: "previous", Usage: "also print each row as it was before"},
			&cli.IntFlag{Name: "limit", Usage: "exit after `N` revisions with changes; 0 for no limit"},
		),
		Action: a.rowsWatch,
	}
}

// versionFlag reads a flag whose value is a version. It is zero if the flag is not set.
func versionFlag(c *cli.Context, name string) (api.Version, error) {
	if !c.IsSet(name) {
		return api.Version{}, nil
	}
	v, ok := api.ParsePosition(strings.Trim(c.String(name), `"`))
	if !ok || v.Table == 0 {
		return v, shell.WithHint(shell.Usagef("--%s: %q is not a version", name, c.String(name)), "rows put and rows watch print versions, as 2-1f3")
	}
	return v, nil
}

func watchOptions(c *cli.Context, args []string) (o client.WatchOptions, err error) {
	o = client.WatchOptions{Prefix: c.String("prefix"), Previous: c.Bool("previous")}
	switch {
	case c.Int("limit") < 0:
		return o, shell.Usagef("--limit: %d is less than 0", c.Int("limit"))
	case len(args) > 1 && c.IsSet("prefix"):
		return o, shell.Usagef("KEY and --prefix exclude each other")
	case len(args) > 1:
		o.Key = args[1]
		if err = api.CheckKeyBytes(o.Key); err != nil {
			return o, shell.WithCode(shell.ExitUsage, err)
		}
	}
	o.After, err = versionFlag(c, "after")
	return o, err
}

func (a *app) rowsWatch(c *cli.Context) error {
	args, err := shell.TableArgs(c, "TABLE", "[KEY]")
	if err != nil {
		return err
	}
	o, err := watchOptions(c, args)
	if err != nil {
		return err
	}
	cl, err := a.Connect(c)
	if err != nil {
		return err
	}
	defer cl.Close()
	announced, interrupted, left := false, false, c.Int("limit")
	o.Interrupted = func(cause error) {
		if !interrupted {
			a.Notef("the watch is interrupted, and keeps trying: %v", cause)
		}
		announced, interrupted = false, true
	}
	for r, err := range cl.Watch(c.Context, args[0], o) {
		if err != nil {
			return fmt.Errorf("watch table %s: %w", args[0], err)
		}
		if !announced {
			a.Notef("watching table %s at version %s", args[0], r.Version)
			announced, interrupted = true, false
		}
		if len(r.Changes) == 0 {
			continue
		}
		if err = a.writeRevision(&r, shell.Format(c)); err != nil {
			return err
		}
		left--
		if left == 0 {
			break
		}
	}
	return nil
}

func (a *app) writeRevision(r *api.Revision, format string) error {
	if format == shell.FormatLines {
		line, err := json.Marshal(r)
		if err == nil {
			_, err = a.Stdout.Write(append(line, '\n'))
		}
		return err
	}
	var out strings.Builder
	shown := func(value []byte) string {
		if format == shell.FormatWide {
			return shell.Printable(string(value))
		}
		return shell.Clipped(shell.Printable(string(value)))
	}
	for i := range r.Changes {
		c := &r.Changes[i]
		cells := []string{r.Version.String(), "delete", shell.Printable(c.Key)}
		if !c.Deleted {
			cells[1] = "put   "
			cells = append(cells, shown(c.Value))
		}
		if c.Previous != nil {
			cells = append(cells, "(was "+shown(c.Previous.Value)+")")
		}
		out.WriteString(strings.Join(cells, "  ") + "\n")
	}
	_, err := io.WriteString(a.Stdout, out.String())
	return err
}
