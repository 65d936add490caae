package backup

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/urfave/cli/v2"

	"tidal/cmd/tidal/internal/shell"
	"tidal/node/api"
	"tidal/node/backup"
	"tidal/node/client"
)

func (a *app) backupRestoreCommand() *cli.Command {
	return &cli.Command{
		Name:      "restore",
		Usage:     "restore tables from a backup into a running cluster",
		UsageText: "tidal backup restore FILE|- [INCREMENTAL…] [--table NAME] [--exclude NAME] [--as NAME] [--replicas N] [--no-grants]",
		Description: "All files and all target tables are checked before the first write. A table that holds other data is refused\n" +
			"with exit code 7. After an interruption, the same command continues. Keep clients away from a table until it\n" +
			"is restored: their rows are never overwritten, and may stop the restore. Rows get new versions. If the backup\n" +
			"lacks a table, the others are restored and the exit code is 10.\n\n" +
			"A history table is closed to clients until it is complete. Its rows keep their revisions, and it opens at one that\n" +
			"it never had. Unless --table or --as is given, clients without grants get those of the backup.",
		Flags: append(shell.ConnectFlags(), shell.OutputFlag(),
			&cli.StringSliceFlag{Name: "table", Usage: "restore only the table `NAME` (may be repeated)"},
			&cli.StringSliceFlag{Name: "exclude", Usage: "leave the table `NAME` out (may be repeated)"},
			&cli.StringFlag{Name: "as", Usage: "restore a single table under another `NAME`"},
			&cli.IntFlag{Name: "replicas", Usage: "create the tables with `N` replicas", DefaultText: "as in the backup"},
			&cli.BoolFlag{Name: "no-grants", Usage: "leave the grants of the backup out"}),
		Action: a.backupRestore,
	}
}

func (a *app) backupRestore(c *cli.Context) error {
	paths, err := backupPaths(c)
	if err != nil {
		return err
	}
	selected, err := readSelection(c)
	if err = cmp.Or(err, checkRestoreFlags(c)); err != nil {
		return err
	}
	target, err := a.Target(c)
	if err != nil {
		return err
	}
	cl, err := target.ConnectWith(client.Options{Slow: a.NoteSlow, Streams: true}) // for the puts that older releases need
	if err != nil {
		return err
	}
	defer cl.Close()
	a.Notef("cluster %s", target)
	files, err := a.openBackups(c.Context, paths, openBackup)
	if err != nil {
		return err
	}
	defer files.Close()
	sources, err := restoreSources(c, files, selected)
	if err != nil {
		return err
	}
	a.noteLimits(files, selected)
	last := files[len(files)-1]
	access := last.Access
	if len(access) > 0 && (c.Bool("no-grants") || c.IsSet("table") || c.IsSet("as")) {
		a.Notef("left out: the grants of %s", shell.Quantity(len(access), "client"))
		access = nil
	}
	progress, registry := a.NewProgressLine(), registryRestore{cl: cl, target: target}
	all := backup.Restoration{Sources: sources, Access: access}
	if !c.IsSet("table") {
		registry.choose(&last.Header)
	}
	if last.Marks != nil {
		all.Reached = last.Marks.Reached
	}
	if last.Marks != nil && !c.IsSet("table") && !c.IsSet("as") {
		all.Defaults = last.Marks.Defaults
		all.Defaults.NoAccess = all.Defaults.NoAccess && !c.Bool("no-grants")
	}
	if all.Defaults.NoAccess {
		a.Notef("as in the backup, a client without grants will reach no table")
	}
	restored, granted, err := backup.RestoreAfter(c.Context, cl, all, progress.Show, registry.restore)
	took := progress.End()
	if err != nil {
		return restoreError(fmt.Errorf("restore: %w", err))
	}
	a.Notef("restored %s in %s", shell.Quantity(len(restored), "table"), took)
	a.noteGrants(&granted)
	registry.report(c.Context, a)
	out := restoreOut{Tables: restored, Grants: granted, Missing: selected.gaps(last.Missing), Stale: selected.gaps(last.Stale), LeftOut: selected.gaps(files.LeftOut())}
	if err = a.writeRestored(&out, shell.Format(c)); err != nil || len(out.Missing) == 0 {
		return err
	}
	return partialError(last.Name, out.Missing)
}

// restoreOut is the JSON output of restore.
type restoreOut struct {
	Tables  []backup.Restored     `json:"tables"`
	Missing []backup.Gap          `json:"missing,omitempty"`
	Stale   []backup.Gap          `json:"stale,omitempty"`
	LeftOut []backup.Gap          `json:"left_out,omitempty"`
	Grants  backup.RestoredAccess `json:"grants,omitzero"`
}

func (a *app) noteGrants(g *backup.RestoredAccess) {
	if len(g.Restored) > 0 {
		a.Notef("restored the grants of %s", shell.Quantity(len(g.Restored), "client"))
	}
	if len(g.Kept) > 0 {
		a.Notef("these clients keep their grants in the cluster, which differ from the backup: %s", strings.Join(g.Kept, ", "))
	}
	if len(g.Unconfirmed) > 0 {
		a.Notef("warning: these nodes enforce the grants only once they have caught up: %s", strings.Join(g.Unconfirmed, ", "))
	}
}

func (a *app) writeRestored(out *restoreOut, format string) error {
	if format == shell.FormatJSON {
		return a.WriteJSON(out)
	}
	headings := []string{"TABLE", "ROWS WRITTEN", "ALREADY PRESENT"}
	if slices.ContainsFunc(out.Tables, func(r backup.Restored) bool { return r.Revision != 0 }) {
		headings = append(headings, "REVISION")
	}
	var rows [][]string
	for _, r := range out.Tables {
		row := []string{r.Table, shell.Number(uint64(r.Written)), shell.Number(uint64(r.Present)), revisionText(r.Revision)}
		rows = append(rows, row[:len(headings)])
	}
	return a.WriteTable(headings, rows)
}

func checkRestoreFlags(c *cli.Context) error {
	if n := c.Int("replicas"); c.IsSet("replicas") && (n < 1 || n > api.MaxReplicas) {
		return shell.Usagef("backup restore: --replicas is %d: want 1 to %d", n, api.MaxReplicas)
	}
	if err := api.CheckTable(c.String("as")); c.IsSet("as") && err != nil {
		return shell.Usagef("--as: %w", err)
	}
	return nil
}

// restoreSources applies the selection, --as and --replicas.
func restoreSources(c *cli.Context, files backup.Chain, selected selection) ([]backup.Source, error) {
	sources, err := files.Sources(selected.only)
	if err != nil {
		return nil, backupError(shell.WithHint(err, "`tidal backup list` lists its tables"))
	}
	sources = slices.DeleteFunc(sources, func(s backup.Source) bool { return !selected.has(s.Name) })
	if c.IsSet("as") && len(sources) != 1 {
		return nil, shell.WithHint(shell.Usagef("backup restore: --as renames one table, and %d are selected", len(sources)), "select one with --table")
	}
	for i, s := range sources {
		sources[i].Name, sources[i].Replicas = cmp.Or(c.String("as"), s.Name), cmp.Or(c.Int("replicas"), s.Replicas)
		if c.IsSet("as") {
			sources[i].ReadOnly, sources[i].Limits = false, api.TableLimits{}
		}
	}
	return sources, nil
}

func restoreError(err error) error {
	switch {
	case errors.Is(err, backup.ErrOccupied):
		return shell.WithHint(shell.WithCode(shell.ExitRefused, err), "restore it under another name with --table and --as, leave it out with --exclude, or drop it first with `tidal tables drop`")
	case errors.Is(err, backup.ErrLevel):
		return shell.WithHint(shell.WithCode(shell.ExitRefused, err), "upgrade all nodes and run `tidal cluster finalize` (it cannot be undone), or leave them out with --exclude and --no-grants")
	case api.CodeOf(err) == api.CodeNotEnoughNodes:
		return shell.WithHint(err, "start more nodes, or lower the count with --replicas")
	case shell.HintOf(err) == "" && shell.CodeOf(err) != shell.ExitAuth:
		return shell.WithHint(err, "run the same command again to continue")
	}
	return err
}
