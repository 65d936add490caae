package rows

import (
	"context"
	"fmt"
	"time"

	"github.com/urfave/cli/v2"

	"tidal/cmd/tidal/internal/console"
	"tidal/node/api"
	"tidal/node/client"
	"tidal/node/kit/fault"
	"tidal/node/kit/inflight"
	"tidal/node/kit/plural"
)

// noteEvery is the least time between two notes of progress, where stderr is no terminal.
const noteEvery = 5 * time.Second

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
		p := prefixDelete{app: a, client: cl, table: args[0], prefix: prefix, window: inflight.NewWindow()}
		d.Deleted, err = p.run(c.Context, code == api.CodeTooLarge)
	}
	if err != nil {
		return fmt.Errorf("delete the rows of table %s with prefix %q: %w", args[0], prefix, err)
	}
	_, err = fmt.Fprintf(a.Stdout, "deleted %s\n", plural.Count(d.Deleted, "row"))
	return err
}

// prefixDelete lists the keys of a prefix, and deletes them in batches.
type prefixDelete struct {
	app           *app
	client        *client.Client
	table, prefix string

	progress *console.ProgressLine
	parts    splitter
	window   *inflight.Window
	deleted  int64
	warned   bool
	noted    time.Time // of the last note of progress
}

// run returns the number of deleted rows. several tells that one request is known not to suffice.
func (p *prefixDelete) run(ctx context.Context, several bool) (int64, error) {
	if several {
		p.warn()
	}
	p.progress = p.app.NewProgressLine()
	defer p.progress.End()
	err := p.deleteAll(ctx)
	if err != nil && p.warned {
		err = fmt.Errorf("at least %s deleted, and the same command goes on from there: %w", plural.Count(p.deleted, "row"), err)
		if api.CodeOf(err) == api.CodeOutcomeUnknown {
			err = fault.WithHint(err, "run the same command again")
		}
	}
	return p.deleted, err
}

func (p *prefixDelete) warn() {
	if !p.warned {
		p.app.Notef("the rows do not fit into one request, so this delete is not atomic; if it is interrupted, repeat it")
	}
	p.warned = true
}

func (p *prefixDelete) deleteAll(ctx context.Context) error {
	var batch []api.Change
	size := 0
	for row, err := range p.client.Rows(ctx, p.table, client.ScanOptions{Prefix: p.prefix, KeysOnly: true}) {
		if err != nil {
			return err
		}
		if len(batch) == api.MaxChanges || size >= loadBytes {
			p.warn()
			if err = p.send(ctx, batch); err != nil {
				return err
			}
			batch = batch[:0]
			size = 0
		}
		batch = append(batch, api.Change{Key: row.Key, Delete: true})
		size = size + len(row.Key)
	}
	return p.send(ctx, batch)
}

// send deletes some rows. Once the delete is known not to be atomic, it keeps each request small on slow links, so that
// the writes of applications do not wait behind it.
func (p *prefixDelete) send(ctx context.Context, remaining []api.Change) error {
	if !p.warned {
		return p.sendBatch(ctx, remaining)
	}

	for len(remaining) > 0 {
		count, size := inflight.NextBatch(p.window, remaining, func(change *api.Change) int { return len(change.Key) })
		batch := remaining[:count]
		remaining = remaining[count:]

		if err := p.window.Send(ctx, size, func() error { return p.sendBatch(ctx, batch) }); err != nil {
			return err
		}
	}
	return nil
}

func (p *prefixDelete) sendBatch(ctx context.Context, batch []api.Change) error {
	return p.parts.send(len(batch), func(from, to int) error {
		if _, err := p.client.Batch(ctx, p.table, batch[from:to], client.BatchOptions{}); err != nil {
			return err
		}
		p.deleted += int64(to - from)
		p.progress.Show(p.table, p.deleted)
		if p.warned && !console.IsTerminal(p.app.Stderr) && time.Since(p.noted) >= noteEvery {
			p.noted = time.Now()
			p.app.Notef("%s deleted so far", plural.Count(p.deleted, "row"))
		}
		return nil
	})
}
