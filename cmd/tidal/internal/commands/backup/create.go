package backup

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"slices"
	"time"

	"github.com/urfave/cli/v2"

	"tidal/cmd/tidal/internal/console"
	"tidal/node/api"
	"tidal/node/backup"
	"tidal/node/backup/bucket"
	"tidal/node/backup/storage"
	"tidal/node/client"
	"tidal/node/config"
	"tidal/node/inquiry"
	"tidal/node/kit/fault"
)

func (a *app) backupCreateCommand() *cli.Command {
	return &cli.Command{
		Name:      "create",
		Usage:     "write a backup of a running cluster",
		UsageText: "tidal backup create FILE|- [--recipient KEY] [--table NAME] [--exclude NAME] [--since FILE] [--allow-stale] [--rate SIZE]",
		Description: "Each table is read at one moment, from a replica other than its owner if one answers. The backup contains\n" +
			"every write that was acknowledged before the command started. FILE must not exist, and appears once it is\n" +
			"complete; it may be a pipe, and - is stdout. One reachable node and the role reader are enough. If a table\n" +
			"cannot be read, the backup has the others, records what is missing, and the exit code is 10.\n\n" +
			"A client that grants confine must name its tables with --table, or the command exits with 5. A name that is no\n" +
			"table fails the command. Give a schedule --table '*': it exits with 7 for a cluster without tables, and writes no file.\n\n" +
			"With --recipient the backup is encrypted, as the program age does it. FILE may be s3://BUCKET/NAME, and then\n" +
			"needs --recipient or --no-encryption.",
		Flags: append(slices.Concat(console.ConnectFlags(), readFlags()), console.OutputFlag(), recipientFlag(), noEncryptionFlag(),
			&cli.StringSliceFlag{Name: "table", Usage: "back up only the table `NAME` (may be repeated), or demand all tables with '*'"},
			&cli.StringSliceFlag{Name: "exclude", Usage: "leave the table `NAME` out (may be repeated)"},
			&cli.BoolFlag{Name: "allow-stale", Usage: "read a table without a quorum from its newest reachable replica, and mark it as possibly stale"},
			&cli.StringSliceFlag{Name: "since", Usage: "store only the changes since the backup in `FILE` (repeat it for a chain, oldest first)"},
			rateFlag()),
		Action: a.backupCreate,
	}
}

func rateFlag() cli.Flag {
	return &cli.StringFlag{Name: "rate", Usage: "read tables at most at `SIZE` a second, before compression", Value: fmt.Sprintf("%dMiB", api.DefaultExportRate>>20)}
}

func readRate(c *cli.Context) (int64, error) {
	rate, err := config.ParseSize(c.String("rate"))
	if err != nil || rate < api.MinExportRate {
		return 0, fault.Usagef("backup %s: --rate is %q: want a size such as 32MiB, at least %dKiB", c.Command.Name, c.String("rate"), api.MinExportRate>>10)
	}
	return rate, nil
}

func (a *app) backupCreate(c *cli.Context) error {
	out := *a
	if storage.NamesStream(c.Args().First(), 1) && sameFile(a.Stdout, a.Stderr) { // 2>&1: a message would damage the backup
		out.Stderr = io.Discard
	}
	return out.createBackup(c)
}

func (a *app) createBackup(c *cli.Context) error {
	cmd, err := a.Open(c, "FILE|-")
	if err != nil {
		return err
	}
	defer cmd.Client.Close()
	path := cmd.Args[0]
	toStdout := storage.NamesStream(path, 1)
	switch {
	case toStdout && cmd.Format == console.FormatJSON:
		return fault.Usagef("backup create: the backup and --output json cannot share stdout")
	case toStdout && console.IsTerminal(a.Stdout):
		return fault.Usagef("backup create: stdout is a terminal: redirect it, or name a file")
	}
	keys, err := recipients(c, bucket.IsURL(path))
	if err != nil {
		return err
	}
	to, err := a.readStorage(c)
	if err != nil {
		return err
	}
	o, err := a.createOptions(c, to)
	if err != nil {
		return err
	}
	defer o.Since.Close()
	progress := a.NewProgressLine()
	o.Progress = withTotals(c.Context, cmd.Client, progress)
	o.Warn = func(message string) { a.Notef("warning: %s", message) }
	contents, err := to.Create(c.Context, cmd.Client, path, keys, o)
	took := progress.End()
	if err != nil && !errors.Is(err, backup.ErrPartial) {
		return createError(err, &o)
	}
	if cmd.Format == console.FormatJSON {
		if failed := a.WriteJSON(contents); failed != nil {
			return failed
		}
	} else {
		a.Notef("%s; written in %s", contents.Describe(), took)
	}
	backup.NoteLimits(a, append(o.Since, &backup.File{Contents: contents, Name: "this backup"}), backup.Selection{})
	return createError(err, &o)
}

// withTotals shows the progress of a backup. Once that takes a while, it asks for the owners' counts of rows.
func withTotals(ctx context.Context, cl *client.Client, progress *console.ProgressLine) backup.Progress {
	const askEvery, patience = 2 * time.Second, 500 * time.Millisecond
	asked := time.Now()
	counted := map[string]bool{}
	return func(table string, rows int64) {
		if !counted[table] && time.Since(asked) >= askEvery {
			limited, cancel := context.WithTimeout(ctx, patience)
			defer cancel()
			status, _ := cl.BestStatus(limited, inquiry.AllTables()) // without an answer there is no total
			for _, t := range status.Tables {
				if t.Usage != nil && !t.Usage.Partial {
					counted[t.Name] = true
					progress.SetTotal(t.Name, int64(t.Usage.Rows))
				}
			}
			asked = time.Now()
		}
		progress.Show(table, rows)
	}
}

// createError adds the exit code and the hint to the result of a backup.
func createError(err error, o *backup.CreateOptions) error {
	hint := "start the nodes that are down, or finish the table's import or restore; --allow-stale reads a replica without a quorum, and --exclude leaves a table out"
	if o.AllowStale {
		hint = "start the nodes that are down, or finish the table's import or restore; --exclude leaves a table out"
	}
	if gaps, ok := errors.AsType[*backup.GapError](err); ok && gaps.LacksGrant {
		hint = "`tidal access grant` gives the client a table, and --exclude leaves one out"
	}
	switch {
	case err == nil:
		return nil
	case errors.Is(err, backup.ErrPartial):
		return fault.WithHint(fault.WithCode(fault.Degraded, err), hint)
	case errors.Is(err, backup.ErrNothingRead):
		return fault.WithHint(fmt.Errorf("create the backup: %w", err), hint)
	case errors.Is(err, fs.ErrExist):
		return fault.WithHint(fault.WithCode(fault.Refused, err), "a backup overwrites no file: choose another name")
	}
	return storage.Explain(fmt.Errorf("create the backup: %w", err))
}

func (a *app) createOptions(c *cli.Context, from *storage.Storage) (o backup.CreateOptions, err error) {
	selected, err := selectionToCreate(c)
	if err != nil {
		return o, err
	}
	o.Tables = selected.Only
	o.Exclude = selected.Except
	o.CheckSelection = true
	o.AllowStale = c.Bool("allow-stale")
	if o.Rate, err = readRate(c); err != nil {
		return o, err
	}
	if o.Since, err = openBackups(c.Context, from, c.StringSlice("since"), true); len(o.Since) > 0 {
		base := o.Since[len(o.Since)-1]
		backup.NoteGaps(a, "missing in the base, "+base.Name, base.Missing)
	}
	return o, err
}

// selectionToCreate is readSelection, but also takes --table '*'.
func selectionToCreate(c *cli.Context) (backup.Selection, error) {
	s := backup.Selection{Only: c.StringSlice("table"), Except: c.StringSlice("exclude")}
	if !slices.Contains(s.Only, api.AllTables) {
		return readSelection(c)
	}
	if len(s.Only) > 1 {
		return s, fault.Usagef("--table: %q stands for all tables, and excludes other names", api.AllTables)
	}
	for _, name := range s.Except {
		if err := api.CheckTable(name); err != nil {
			return s, fault.Usagef("--exclude: %w", err)
		}
	}
	return s, nil
}

// sameFile reports whether two streams lead to the same file or pipe.
func sameFile(a, b io.Writer) bool {
	var infos []fs.FileInfo
	for _, stream := range []io.Writer{a, b} {
		if f, ok := stream.(*os.File); ok {
			if info, err := f.Stat(); err == nil {
				infos = append(infos, info)
			}
		}
	}
	return len(infos) == 2 && os.SameFile(infos[0], infos[1])
}
