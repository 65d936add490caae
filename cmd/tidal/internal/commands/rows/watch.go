package rows

import (
	"encoding/json"
	"fmt"
	"io"
	"strings"

	"github.com/urfave/cli/v2"

	"tidal/cmd/tidal/internal/console"
	"tidal/node/api"
	"tidal/node/client"
	"tidal/node/kit/escape"
	"tidal/node/kit/fault"
)

func (a *app) rowsWatchCommand() *cli.Command {
	return &cli.Command{
		Name:      "watch",
		Usage:     "print the changes of a history table as they happen",
		UsageText: "tidal rows watch TABLE [KEY] [--prefix P] [--after MOMENT] [-o wide|ndjson]",
		Description: "Prints each change once and in order, until it is interrupted. It resumes by itself when a node stops. A\n" +
			"line has the version, put or delete, the key and the value; -o wide does not shorten values. -o ndjson\n" +
			"prints one line for each revision, as the HTTP API does. --after with the last version continues a watch.\n\n" + console.MomentsText,
		Flags: append(console.RowFlags(), console.FormatFlag(console.FormatTable, console.FormatWide, console.FormatLines),
			&cli.StringFlag{Name: "prefix", Usage: "only keys that begin with `P`"},
			&cli.StringFlag{Name: "after", Usage: "begin with the changes after this `MOMENT`", DefaultText: "now"},
			&cli.BoolFlag{Name: "previous", Usage: "also print each row as it was before"},
			&cli.IntFlag{Name: "limit", Usage: "exit after `N` revisions with changes; 0 for no limit"},
		),
		Action: a.rowsWatch,
	}
}

// keyOrPrefix reads the arguments TABLE [KEY], and --prefix.
func keyOrPrefix(c *cli.Context) (table, key string, _ error) {
	args, err := console.TableArgs(c, "TABLE", "[KEY]")
	switch {
	case err != nil:
		return "", "", err
	case len(args) == 1:
		return args[0], "", nil
	case c.IsSet("prefix"):
		return "", "", fault.Usagef("KEY and --prefix exclude each other")
	}
	return args[0], args[1], fault.WithCode(fault.Usage, api.CheckKeyBytes(args[1]))
}

func (a *app) rowsWatch(c *cli.Context) error {
	table, key, err := keyOrPrefix(c)
	if err != nil {
		return err
	}
	if c.Int("limit") < 0 {
		return fault.Usagef("--limit: %d is less than 0", c.Int("limit"))
	}
	after, err := console.Moment(c, "after")
	if err != nil {
		return err
	}
	cl, err := a.ConnectForLong(c)
	if err != nil {
		return err
	}
	defer cl.Close()
	begin, err := after.Resolve(c.Context, cl, table)
	if err != nil {
		return fmt.Errorf("watch table %s: %w", table, err)
	}
	o := client.WatchOptions{Key: key, Prefix: c.String("prefix"), After: begin.Version, Previous: c.Bool("previous")}
	announced := false
	interrupted := false
	left := c.Int("limit")
	o.Interrupted = func(cause error) {
		if !interrupted {
			a.Notef("the watch is interrupted, and keeps trying: %v", cause)
		}
		announced = false
		interrupted = true
	}
	for r, err := range cl.Watch(c.Context, table, o) {
		if err != nil {
			return fmt.Errorf("watch table %s: %w", table, err)
		}
		if !announced {
			a.Notef("watching table %s at version %s", table, r.Version)
			announced = true
			interrupted = false
		}
		if len(r.Changes) == 0 {
			continue
		}
		if err = a.writeRevision(&r, console.Format(c)); err != nil {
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
	if format == console.FormatLines {
		line, err := json.Marshal(r)
		if err == nil {
			_, err = fmt.Fprintln(a.Stdout, escape.JSON(string(line)))
		}
		return err
	}
	whole := a.showsWholeValues(format)
	var out strings.Builder
	for i := range r.Changes {
		c := &r.Changes[i]
		cells := []string{r.Version.String(), "delete", escape.Printable(c.Key)}
		if !c.Deleted {
			cells[1] = "put   "
			cells = append(cells, shownValue(c.Value, whole))
		}
		if c.Previous != nil {
			cells = append(cells, "(was "+shownValue(c.Previous.Value, whole)+")")
		}
		out.WriteString(strings.Join(cells, "  ") + "\n")
	}
	_, err := io.WriteString(a.Stdout, out.String())
	return err
}
