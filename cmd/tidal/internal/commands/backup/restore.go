package backup

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/urfave/cli/v2"

	"tidal/cmd/tidal/internal/console"
	"tidal/node/api"
	"tidal/node/backup"
	"tidal/node/backup/moment"
	"tidal/node/backup/restore"
	"tidal/node/backup/storage"
	"tidal/node/client"
	"tidal/node/kit/fault"
	"tidal/node/kit/phrase"
	"tidal/roll/certs/authority"
	"tidal/roll/contexts"
	"tidal/roll/impact"
)

func (a *app) backupRestoreCommand() *cli.Command {
	return &cli.Command{
		Name:  "restore",
		Usage: "restore tables from a backup or an archive into a running cluster",
		UsageText: "tidal backup restore FILE|- [INCREMENTAL…] [--table NAME] [--exclude NAME] [--as NAME] [--replicas N] [--no-grants] [--dry-run]\n" +
			"tidal backup restore ARCHIVE --identity FILE [--to MOMENT] [--table NAME] [--as NAME] [--dry-run]",
		Description: "All files and all target tables are checked before the first write. A table that holds other data is refused\n" +
			"with exit code 7. Each table is closed to clients until it is complete, so applications may keep running. After an\n" +
			"interruption, the same command continues, and leaves the complete tables to their clients. If the backup lacks a\n" +
			"table, the others are restored and the exit code is 10.\n\n" +
			"All rows get new versions. Those of a history table keep their revisions, and the table opens at one that\n" +
			"it never had. Unless --table or --as is given, clients without grants get those of the backup, and an empty\n" +
			"cluster of the same name gets its `access default`. Every restore first repeats the revocations that the authority's\n" +
			"directory has recorded. If that has newer grants than the backup, they take the place of the backup's.\n\n" +
			"An archive is s3://BUCKET/PREFIX or a directory. It is restored up to its end, or up to --to. A version or a revision\n" +
			"needs --table. A table without history comes back as of its last scan before that moment: see the column AS OF.\n\n" + console.MomentsText,
		Flags: append(slices.Concat(console.ConnectFlags(), readFlags()), console.OutputFlag(),
			&cli.StringFlag{Name: "to", Usage: "restore an archive's tables as they were at this `MOMENT`", DefaultText: "the archive's end"},
			&cli.StringSliceFlag{Name: "table", Usage: "restore only the table `NAME` (may be repeated)"},
			&cli.StringSliceFlag{Name: "exclude", Usage: "leave the table `NAME` out (may be repeated)"},
			&cli.StringFlag{Name: "as", Usage: "restore a single table under another `NAME`"},
			&cli.IntFlag{Name: "replicas", Usage: "create the tables with `N` replicas", DefaultText: "as in the backup"},
			&cli.BoolFlag{Name: "dry-run", Usage: "read and check everything, list the tables, and write nothing"},
			&cli.BoolFlag{Name: "continue", Usage: "keep the tables that this restore has completed before, even if it had finished and clients have changed them"},
			&cli.StringFlag{Name: "dir", Usage: "`DIR` of the authority, which has recorded the revocations", DefaultText: "that of the context's bundle"},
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
	wanted, err := readTarget(c, selected)
	if err != nil {
		return err
	}
	target, err := a.Target(c)
	if err != nil {
		return err
	}
	cl, err := target.ConnectWith(client.Options{Slow: a.NoteSlow})
	if err != nil {
		return err
	}
	defer cl.Close()
	a.Notef("cluster %s", target)
	from, found, err := a.findArchive(c, paths)
	if err != nil {
		return err
	}

	r := &restore.Restore{
		Client:   cl,
		OwnCert:  target.Cert,
		HasTLS:   target.CA != "",
		Notes:    a,
		Selected: selected,
		As:       c.String("as"),
		Replicas: c.Int("replicas"),
		NoGrants: c.Bool("no-grants"),
		Continue: c.Bool("continue"),
	}

	// A backup that cannot be read is reported first, also if the cluster does not answer.
	var clusterErr error
	switch {
	case found != nil:
		clusterErr = r.ReadTarget(c.Context)
		snapshot, readErr := a.readArchive(c, from, found, r.ResumedTarget(found, wanted), selected)
		if readErr != nil {
			return readErr
		}
		defer snapshot.Close()

		r.UseSnapshot(found, snapshot)
		if wanted.Version.Index != 0 {
			r.Origin = c.String("to")
		}
	case c.IsSet("to"):
		return fault.Usagef("backup restore: --to needs an archive, and %s is none", paths[0])
	default:
		files, openErr := openBackups(c.Context, from, paths, true)
		if openErr != nil {
			return openErr
		}
		defer files.Close()

		if err = r.ReadFiles(files, "`"+commandLineOf(c).forCommand("list").String()+"` lists its tables"); err != nil {
			return err
		}
		clusterErr = r.ReadTarget(c.Context)
	}
	if clusterErr != nil && !c.Bool("dry-run") { // A rehearsal lists the tables first.
		return fmt.Errorf("nothing was written: %w", clusterErr)
	}

	progress := a.NewProgressLine()
	if err = r.Plan(); err != nil {
		return err
	}
	if err = a.useRecordsOfAuthority(c, r, target); err != nil {
		return err
	}
	if c.Bool("dry-run") {
		return a.rehearse(c, r)
	}

	if err = r.Run(c.Context, progress, func(failure error) error { return restoreError(c, r, failure) }); err != nil {
		return err
	}
	return cmp.Or(a.writeRestored(&r.Result, console.Format(c)), r.Shortfall)
}

// useRecordsOfAuthority gives a restore the revocations and grants that the authority's directory has recorded, and warns
// of clients that will lose their access.
func (a *app) useRecordsOfAuthority(c *cli.Context, r *restore.Restore, target contexts.Target) error {
	dir := cmp.Or(c.String("dir"), authority.DirectoryOf(target))
	if c.IsSet("dir") && !authority.IsIn(dir) {
		return fault.WithHint(fault.WithCode(fault.Config, fmt.Errorf("nothing was written: %q has no authority", dir)),
			"name the directory from tidal certs gen, which contains the authority")
	}

	revocations, err := authority.RecordedRevocations(dir)
	if err != nil {
		return err
	}
	r.UseRevocations(dir, revocations)
	if !r.RestoresAccess() {
		return nil
	}

	record, err := authority.RecordedGrants(dir, r.Header.ClusterID)
	if err != nil {
		return fault.WithHint(fault.WithCode(fault.Config, fmt.Errorf("nothing was written: read the recorded grants: %w", err)),
			"delete that file to restore the grants of the backup, and then repeat each later `tidal access revoke`")
	}
	r.UseGrantsIfNewer(record.Time, record.Clients, record.NoAccess)

	if clients, noAccess := r.Access(); len(clients) > 0 || noAccess {
		impact.WarnOfRestore(c.Context, a, r.Client, clients, noAccess)
	}
	r.PlanAccess()
	return nil
}

// rehearse is restore --dry-run. It lists the tables even if the cluster would refuse them, and ends as the restore would.
func (a *app) rehearse(c *cli.Context, r *restore.Restore) error {
	if err := r.CountRows(c.Context); err != nil {
		return err
	}
	if err := a.writeRehearsal(r, console.Format(c)); err != nil {
		return err
	}
	if err := r.Rehearse(c.Context); err != nil {
		return restoreError(c, r, err)
	}
	return r.Shortfall
}

func (a *app) writeRehearsal(r *restore.Restore, format string) error {
	if format == console.FormatJSON {
		return a.WriteJSON(&r.Result)
	}
	var rows [][]string
	for i, t := range r.Result.Tables {
		rows = append(rows, []string{t.Table, phrase.Number(uint64(t.Rows)), phrase.OrDash(string(r.Sources()[i].History)), moment.Text(t.AsOf), ageText(t.Age)})
	}
	return a.WriteTable([]string{"TABLE", "ROWS", "HISTORY", "AS OF", "AGE"}, rows)
}

func ageText(seconds int64) string { return (time.Duration(seconds) * time.Second).String() }

func (a *app) writeRestored(out *restore.Result, format string) error {
	if format == console.FormatJSON {
		return a.WriteJSON(out)
	}
	headings := []string{"TABLE", "ROWS WRITTEN", "ALREADY PRESENT", "REVISION", "AS OF", "AGE"}
	var rows [][]string
	for _, r := range out.Tables {
		rows = append(rows, []string{
			r.Table, phrase.Number(uint64(r.Written)), phrase.Number(uint64(r.Present)), revisionText(r.Revision), moment.Text(r.AsOf), ageText(r.Age),
		})
	}
	return a.WriteTable(headings, rows)
}

func checkRestoreFlags(c *cli.Context) error {
	if n := c.Int("replicas"); c.IsSet("replicas") && (n < 1 || n > api.MaxReplicas) {
		return fault.Usagef("backup restore: --replicas is %d: want 1 to %d", n, api.MaxReplicas)
	}
	if err := api.CheckTable(c.String("as")); c.IsSet("as") && err != nil {
		return fault.Usagef("--as: %w", err)
	}
	return nil
}

// restoreError adds the exit code and the hint to the error of a restore.
func restoreError(c *cli.Context, r *restore.Restore, err error) error {
	switch {
	case errors.Is(err, backup.ErrOccupied):
		return fault.WithHint(fault.WithCode(fault.Refused, err), occupiedHint(c, r))
	case errors.Is(err, backup.ErrLevel):
		return fault.WithHint(fault.WithCode(fault.Refused, err), "run `tidal cluster finalize` first (it cannot be undone)")
	case api.CodeOf(err) == api.CodeNotEnoughNodes:
		return fault.WithHint(err, "start more nodes, or lower the count with --replicas")
	case c.Bool("dry-run"), fault.CodeOf(err) == fault.Auth, fault.CodeOf(err) == fault.Refused:
		return err
	}
	hint := "to continue, run `" + continuation(c, r.Moment()).String() + "`"
	isPipe := func(path string) bool { return storage.NamesStream(path, 0) || storage.IsStream(path) }
	if slices.ContainsFunc(slices.Concat(c.Args().Slice(), c.StringSlice("identity")), isPipe) {
		hint += " with the same input in its pipes"
	}
	if remedy := contexts.HintOf(err); remedy != "" && api.CodeOf(err) != api.CodeOutcomeUnknown {
		hint = remedy + "; " + hint
	}
	return fault.WithHint(err, hint)
}

// occupiedHint returns the ways past a table that holds other data.
func occupiedHint(c *cli.Context, r *restore.Restore) string {
	const usual = "restore it under another name with --table and --as, leave it out with --exclude, or drop it first with `tidal tables remove`"
	to, hasRun := r.Earlier()
	if !hasRun || r.Continue {
		return usual
	}
	return usual + "; to keep the tables of the earlier restore and add what it lacks, run `" + continuation(c, to).String() + "`"
}

// continuation returns the command that continues a restore. to is the moment of an archive, or "" for files.
func continuation(c *cli.Context, to string) commandLine {
	line := commandLineOf(c).with("continue")
	if to != "" {
		return line.with("to", to)
	}
	return line
}
