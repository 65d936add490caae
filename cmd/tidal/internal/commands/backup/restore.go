package backup

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/urfave/cli/v2"

	"tidal/cmd/tidal/internal/console"
	"tidal/node/api"
	"tidal/node/backup"
	"tidal/node/backup/archive"
	"tidal/node/backup/moment"
	"tidal/node/client"
	"tidal/node/kit/fault"
	"tidal/node/kit/phrase"
	"tidal/node/kit/plural"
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
	// A backup that cannot be read is reported first, also if the cluster does not answer.
	var earlier restoreTarget
	var clusterErr error
	var saved *savedCluster
	switch {
	case found != nil:
		earlier, clusterErr = readRestoreTarget(c, cl, selected)
		saved, err = a.readArchive(c, from, found, a.resumedTarget(c, found, &earlier, wanted), selected)
	case c.IsSet("to"):
		err = fault.Usagef("backup restore: --to needs an archive, and %s is none", paths[0])
	default:
		saved, err = a.readFiles(c, from, paths, selected)
		if err == nil {
			earlier, clusterErr = readRestoreTarget(c, cl, selected)
		}
	}
	if err != nil {
		return err
	}
	defer saved.close()
	if clusterErr != nil && !c.Bool("dry-run") { // a rehearsal lists the tables first
		return fmt.Errorf("nothing was written: %w", clusterErr)
	}
	saved.target = earlier
	saved.id = restoreID(c, saved.origin, saved.sources)
	return a.restore(c, saved, registryRestore{cl: cl, target: target})
}

// savedCluster is the content of a chain of backups, or of an archive at a moment.
type savedCluster struct {
	backup.Header // only the cluster's name and id, its certificates and its marks

	sources []backup.Source
	asOf    []time.Time      // up to which each source has the writes
	rows    map[string]int64 // These totals are for the progress line. They may be estimates, or missing.
	access  []api.Access
	out     restoreOut // the gaps
	result  error      // of a restore that has succeeded
	close   func()

	archive *archive.Archive // nil for files
	origin  string           // the checksum of the last file, or a value of --to that gives the same rows
	id      string           // see restoreID
	target  restoreTarget
}

func (a *app) readFiles(c *cli.Context, from *storage, paths []string, selected selection) (*savedCluster, error) {
	files, err := a.openBackups(c.Context, from, paths, true)
	if err != nil {
		return nil, err
	}
	sources, err := files.Sources(selected.only)
	if err != nil {
		files.Close()
		return nil, backupError(fault.WithHint(err, "`"+commandLineOf(c).forCommand("list").String()+"` lists its tables"))
	}
	if err = selected.checkExcluded(files.Knows); err != nil {
		files.Close()
		return nil, err
	}
	a.noteLimits(files, selected)
	last := files[len(files)-1]
	saved := &savedCluster{
		Header: last.Header, access: last.Access, rows: map[string]int64{}, close: files.Close, origin: last.SHA256,
		sources: slices.DeleteFunc(sources, func(s backup.Source) bool { return !selected.has(s.Name) }),
		out:     restoreOut{Missing: selected.gaps(last.Missing), Stale: selected.gaps(last.Stale), LeftOut: selected.gaps(files.LeftOut())},
	}
	for _, s := range saved.sources {
		saved.asOf = append(saved.asOf, s.Time)
	}
	for _, t := range last.Tables {
		if !t.Incremental {
			saved.rows[t.Name] = t.Rows
		}
	}
	if len(saved.out.Missing) > 0 {
		saved.result = partialError(last.Name, saved.out.Missing)
	}
	return saved, nil
}

func (a *app) restore(c *cli.Context, saved *savedCluster, registry registryRestore) error {
	progress := a.NewProgressLine()
	for _, s := range saved.sources {
		progress.SetTotal(cmp.Or(c.String("as"), s.Name), saved.rows[s.Name])
	}
	if err := renameSources(c, saved.sources); err != nil {
		return err
	}
	all := backup.Restoration{Sources: saved.sources, Access: saved.access, ID: saved.id, Continue: c.Bool("continue")}
	if len(all.Access) > 0 && (c.Bool("no-grants") || c.IsSet("table") || c.IsSet("as")) {
		a.Notef("left out: the grants of %s", plural.Count(len(all.Access), "client"))
		all.Access = nil
	}
	if !c.IsSet("table") {
		registry.choose(&saved.Header)
	}
	if saved.Marks != nil {
		all.Reached = saved.Marks.Reached
	}
	if saved.Marks != nil && !c.IsSet("table") && !c.IsSet("as") {
		all.Defaults = saved.Marks.Defaults
		all.Defaults.NoAccess = all.Defaults.NoAccess && !c.Bool("no-grants")
	}
	if err := registry.readRecorded(c); err != nil {
		return err
	}
	isOtherCluster := saved.ClusterID != saved.target.clusterID
	if registry.dir == "" && registry.target.CA != "" && isOtherCluster {
		a.Notef("warning: a certificate or a grant that was revoked after the backup is valid here, unless --dir names the authority's directory")
	}
	if !c.IsSet("table") && !c.IsSet("as") && !c.Bool("no-grants") {
		if err := a.useNewestGrants(saved, &all, registry.dir); err != nil {
			return err
		}
		a.planAccess(c.Context, saved, &all, &registry)
	}
	if c.Bool("dry-run") {
		return a.rehearse(c, saved, all, registry)
	}
	restored, granted, err := backup.Restore(c.Context, registry.cl, all, progress.Show, registry.restore)
	took := progress.End()
	if err != nil {
		return saved.restoreError(c, fmt.Errorf("restore: %w", err))
	}
	a.Notef("restored %s in %s", plural.Count(len(restored), "table"), took)
	for i, t := range restored {
		if !t.Kept {
			continue
		}
		a.Notef("table %s was complete already, and keeps what clients have written since", t.Table)
		if restored[i].Present, err = countRows(c.Context, saved.sources[i].Rows); err != nil {
			return fmt.Errorf("the restore is complete, but the backup's rows of table %s could not be counted: %w", t.Table, err)
		}
	}
	a.noteGrants(&granted)
	registry.report(c.Context, a)
	saved.setTables(restored)
	saved.out.Grants = granted
	return cmp.Or(a.writeRestored(&saved.out, console.Format(c)), saved.result)
}

// restoreOut is the JSON output of restore.
type restoreOut struct {
	Tables  []restoredTable       `json:"tables"`
	Missing []backup.Gap          `json:"missing,omitempty"`
	Stale   []backup.Gap          `json:"stale,omitempty"`
	LeftOut []backup.Gap          `json:"left_out,omitempty"`
	Grants  backup.RestoredAccess `json:"grants,omitzero"`
	Time    time.Time             `json:"time,omitzero"` // to which an archive was restored
	DryRun  bool                  `json:"dry_run,omitempty"`
}

type restoredTable struct {
	backup.Restored

	Rows int64     `json:"rows"`
	AsOf time.Time `json:"as_of"`       // up to which it has the writes
	Age  int64     `json:"age_seconds"` // from then to the present
}

// setTables records a result for each source.
func (s *savedCluster) setTables(results []backup.Restored) {
	s.out.Tables = []restoredTable{}
	for i, r := range results {
		age := time.Since(s.asOf[i]) / time.Second
		s.out.Tables = append(s.out.Tables, restoredTable{Restored: r, Rows: r.Written + r.Present, AsOf: s.asOf[i], Age: int64(age)})
	}
}

func (t *restoredTable) ageText() string { return (time.Duration(t.Age) * time.Second).String() }

func (a *app) noteGrants(g *backup.RestoredAccess) {
	if len(g.Restored) > 0 {
		a.Notef("restored the grants of %s", plural.Count(len(g.Restored), "client"))
	}
	if len(g.Kept) > 0 {
		a.Notef("these clients keep their grants in the cluster, which differ from the backup: %s", strings.Join(g.Kept, ", "))
	}
	if len(g.Unconfirmed) > 0 {
		a.Notef("warning: these nodes enforce the grants only once they have caught up: %s", strings.Join(g.Unconfirmed, ", "))
	}
}

func (a *app) writeRestored(out *restoreOut, format string) error {
	if format == console.FormatJSON {
		return a.WriteJSON(out)
	}
	headings := []string{"TABLE", "ROWS WRITTEN", "ALREADY PRESENT", "REVISION", "AS OF", "AGE"}
	var rows [][]string
	for _, r := range out.Tables {
		rows = append(rows, []string{
			r.Table, phrase.Number(uint64(r.Written)), phrase.Number(uint64(r.Present)), revisionText(r.Revision), moment.Text(r.AsOf), r.ageText(),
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

// renameSources applies --as and --replicas.
func renameSources(c *cli.Context, sources []backup.Source) error {
	if c.IsSet("as") && len(sources) != 1 {
		return fault.WithHint(fault.Usagef("backup restore: --as renames one table, and %d are selected", len(sources)), "select one with --table")
	}
	for i, s := range sources {
		sources[i].Name = cmp.Or(c.String("as"), s.Name)
		sources[i].Replicas = cmp.Or(c.Int("replicas"), s.Replicas)
		if c.IsSet("as") {
			new(backup.Marks).ApplyTo(&sources[i]) // a copy keeps only its replica count and its history
		}
	}
	return nil
}
