package rows

import (
	"fmt"

	"github.com/urfave/cli/v2"

	"tidal/cmd/tidal/internal/console"
	"tidal/node/api"
	"tidal/node/client"
	"tidal/node/kit/fault"
	"tidal/node/kit/plural"
	"tidal/node/load"
)

// rowsDeletePrefix is rows remove with --prefix.
func (a *app) rowsDeletePrefix(c *cli.Context) error {
	if c.NArg() > 1 || c.IsSet("if-match") || c.IsSet("if-none-match") {
		return fault.Usagef("--prefix excludes KEY, --if-match and --if-none-match")
	}
	args, err := console.TableArgs(c, "TABLE")
	if err != nil {
		return err
	}
	prefix := c.String("prefix")
	if prefix == "" {
		return fault.WithHint(fault.Usagef("--prefix is empty, which would delete every row"), "`tidal tables remove TABLE` deletes a whole table")
	}
	o, err := writeOptions(c)
	if err != nil {
		return err
	}
	cl, err := a.ConnectToChange(c)
	if err != nil {
		return err
	}
	defer cl.Close()
	d, err := cl.DeletePrefix(c.Context, args[0], prefix, client.BatchOptions{Key: o.Key})
	code := api.CodeOf(err)
	switch {
	case code != api.CodeTooLarge && code != api.CodeNoHistory:
	case o.Key != "":
		err = fault.WithHint(err, "without --idempotency-key, the rows are deleted in several requests")
	default:
		if code == api.CodeNoHistory {
			question := fmt.Sprintf("This deletes all rows with prefix %q, and table %s has no history to undo that.", prefix, args[0])
			if err = a.Confirm(c, question, args[0]); err != nil {
				return err
			}
		}
		p := load.PrefixDelete{Client: cl, Table: args[0], Prefix: prefix, Notes: a, Progress: a.NewProgressLine()}
		p.NotesProgress = !console.IsTerminal(a.Stderr)
		d.Deleted, err = p.Run(c.Context, code == api.CodeTooLarge)
	}
	if err != nil {
		return fmt.Errorf("delete the rows of table %s with prefix %q: %w", args[0], prefix, err)
	}
	_, err = fmt.Fprintf(a.Stdout, "deleted %s\n", plural.Count(d.Deleted, "row"))
	return err
}
