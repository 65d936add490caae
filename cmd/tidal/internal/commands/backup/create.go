package backup

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"strings"

	"github.com/urfave/cli/v2"

	"tidal/cmd/tidal/internal/shell"
	"tidal/node/api"
	"tidal/node/backup"
	"tidal/node/client"
	"tidal/node/config"
)

func (a *app) backupCreateCommand() *cli.Command {
	return &cli.Command{
		Name:      "create",
		Usage:     "write a backup of a running cluster",
		UsageText: "tidal backup create FILE|- [--table NAME] [--exclude NAME] [--since FILE] [--allow-stale] [--rate SIZE]",
		Description: "Each table is read at one moment, from a replica other than its owner if one answers. The backup contains\n" +
			"every write that was acknowledged before the command started. FILE must not exist, and appears once it is\n" +
			"complete; it may be a pipe, and - is stdout. One reachable node and the role reader are enough. If a table\n" +
			"cannot be read, the backup has the others, records what is missing, and the exit code is 10.",
		Flags: append(shell.ConnectFlags(), shell.OutputFlag(),
			&cli.StringSliceFlag{Name: "table", Usage: "back up only the table `NAME` (may be repeated)"},
			&cli.StringSliceFlag{Name: "exclude", Usage: "leave the table `NAME` out (may be repeated)"},
			&cli.BoolFlag{Name: "allow-stale", Usage: "read a table without a quorum from its newest reachable replica, and mark it as possibly stale"},
			&cli.StringSliceFlag{Name: "since", Usage: "store only the changes since the backup in `FILE` (repeat it for a chain, oldest first)"},
			&cli.StringFlag{Name: "rate", Usage: "read at most `SIZE` a second, before compression", Value: fmt.Sprintf("%dMiB", api.DefaultExportRate>>20)}),
		Action: a.backupCreate,
	}
}

func (a *app) backupCreate(c *cli.Context) error {
	out := *a
	if namesStream(c.Args().First(), 1) && sameFile(a.Stdout, a.Stderr) { // 2>&1: a message would damage the backup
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
	toStdout := namesStream(path, 1)
	switch {
	case toStdout && cmd.Format == shell.FormatJSON:
		return shell.Usagef("backup create: the backup and --output json cannot share stdout")
	case toStdout && shell.IsTerminal(a.Stdout):
		return shell.Usagef("backup create: stdout is a terminal: redirect it, or name a file")
	case strings.Contains(path, "://"):
		return shell.WithHint(shell.Usagef("backup create: %s is a URL, not a file", path), "write to stdout with -, and pipe that into the program that uploads it")
	}
	o, err := a.createOptions(c)
	if err != nil {
		return err
	}
	defer o.Since.Close()
	progress := a.NewProgressLine()
	o.Progress, o.Warn = progress.Show, func(message string) { a.Notef("warning: %s", message) }
	var contents backup.Contents
	switch {
	case toStdout:
		contents, err = untilInterrupted(c.Context, func() (backup.Contents, error) { return backup.Create(c.Context, cmd.Client, a.Stdout, o) })
	case isStream(path):
		contents, err = untilInterrupted(c.Context, func() (backup.Contents, error) { return createInto(c.Context, cmd.Client, path, o) })
	default:
		contents, err = backup.CreateFile(c.Context, cmd.Client, path, o)
	}
	took := progress.End()
	if err != nil && !errors.Is(err, backup.ErrPartial) {
		return createError(err, &o)
	}
	if cmd.Format == shell.FormatJSON {
		if failed := a.WriteJSON(contents); failed != nil {
			return failed
		}
	} else {
		a.Notef("%s; written in %s", describeBackup(&contents), took)
	}
	a.noteLimits(append(o.Since, &backup.File{Contents: contents, Name: "this backup"}), selection{})
	return createError(err, &o)
}

// createInto writes a backup into a pipe or a device.
func createInto(ctx context.Context, cl *client.Client, path string, o backup.CreateOptions) (backup.Contents, error) {
	out, err := os.OpenFile(path, os.O_WRONLY|os.O_APPEND, 0)
	if err != nil {
		return backup.Contents{}, err
	}
	if shell.IsTerminal(out) {
		return backup.Contents{}, errors.Join(shell.Usagef("%s is a terminal", path), out.Close())
	}
	contents, err := backup.Create(ctx, cl, out, o)
	return contents, cmp.Or(out.Close(), err)
}

// createError adds the exit code and the hint to the result of a backup.
func createError(err error, o *backup.CreateOptions) error {
	hint := "start the nodes that are down, or finish the table's import or restore; --allow-stale reads a replica without a quorum, and --exclude leaves a table out"
	if o.AllowStale {
		hint = "start the nodes that are down, or finish the table's import or restore; --exclude leaves a table out"
	}
	switch {
	case err == nil:
		return nil
	case errors.Is(err, backup.ErrPartial):
		return shell.WithHint(shell.WithCode(shell.ExitDegraded, err), hint)
	case errors.Is(err, backup.ErrNothingRead):
		return shell.WithHint(fmt.Errorf("create the backup: %w", err), hint)
	case errors.Is(err, fs.ErrExist):
		return shell.WithHint(shell.WithCode(shell.ExitRefused, err), "a backup overwrites no file: choose another name")
	}
	return backupError(fmt.Errorf("create the backup: %w", err))
}

func (a *app) createOptions(c *cli.Context) (o backup.CreateOptions, err error) {
	selected, err := readSelection(c)
	if err != nil {
		return o, err
	}
	o.Tables, o.Exclude, o.AllowStale = selected.only, selected.except, c.Bool("allow-stale")
	if o.Rate, err = config.ParseSize(c.String("rate")); err != nil || o.Rate < api.MinExportRate {
		return o, shell.Usagef("backup create: --rate is %q: want a size such as 32MiB, at least %dKiB", c.String("rate"), api.MinExportRate>>10)
	}
	if o.Since, err = a.openBackups(c.Context, c.StringSlice("since"), openBackup); len(o.Since) > 0 {
		base := o.Since[len(o.Since)-1]
		a.noteGaps("missing in the base, "+base.Name, base.Missing)
	}
	return o, err
}
