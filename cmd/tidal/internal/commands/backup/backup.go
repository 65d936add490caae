package backup

import (
	"fmt"
	"slices"
	"strconv"
	"time"

	"github.com/urfave/cli/v2"

	"tidal/cmd/tidal/internal/console"
	"tidal/node/api"
	"tidal/node/backup"
	"tidal/node/backup/storage"
	"tidal/node/kit/bytesize"
	"tidal/node/kit/escape"
	"tidal/node/kit/fault"
	"tidal/node/kit/phrase"
)

// app is the receiver of the commands in this package.
type app struct{ console.App }

// Command returns `tidal backup`.
func Command(sh console.App) *cli.Command {
	a := &app{sh}
	return &cli.Command{
		Name:  "backup",
		Usage: "archive a cluster continuously, and create, check and restore backups",
		Subcommands: []*cli.Command{
			a.backupKeygenCommand(),
			a.backupRunCommand(),
			a.backupStatusCommand(),
			a.backupCreateCommand(),
			{
				Name: "list", Usage: "list the tables in a backup", UsageText: "tidal backup list FILE|-",
				Description: "Shows the rows, position and time of each table, and names the tables that are missing. No cluster is needed.",
				Flags:       append(readFlags(), console.OutputFlag()), Action: a.backupList,
			},
			{
				Name: "verify", Usage: "check that a backup or an archive is complete and undamaged",
				UsageText: "tidal backup verify FILE|- [INCREMENTAL…] [--identity FILE]\ntidal backup verify ARCHIVE --identity FILE [--newest]",
				Description: "Reads every row and compares the checksum. Several files must form a chain: a full backup, then its\n" +
					"incremental backups, oldest first. No cluster is needed. A bad file ends with exit code 3, and a backup that\n" +
					"lacks a table with 10. Of an archive it reads every object, and prints the periods that can be restored\n" +
					"and the tables that were dropped.",
				Flags: append(readFlags(), console.OutputFlag(), newestFlag()), Action: a.backupVerify,
			},
			a.backupRestoreCommand(),
		},
	}
}

func (a *app) backupList(c *cli.Context) error {
	paths, err := console.Args(c, "FILE|-")
	if err != nil {
		return err
	}
	from, found, err := a.findArchive(c, paths)
	if err != nil {
		return err
	}
	if found != nil {
		return fault.WithHint(fault.Usagef("backup list: %s is an archive", paths[0]), "`"+commandLineOf(c).forCommand("status").String()+"` lists its runs")
	}
	files, err := openBackups(c.Context, from, paths, false)
	if err != nil {
		return err
	}
	defer files.Close()
	f := files[0]
	if console.Format(c) == console.FormatJSON {
		return a.WriteJSON(f)
	}
	a.Notef("%s", f.Describe())
	backup.NoteGaps(a, "missing", f.Missing)
	backup.NoteLimits(a, files, backup.Selection{})
	headings := []string{"TABLE", "ROWS", "DELETED", "DATA", "REPLICAS", "POSITION", "NODE", "TIME"}
	if slices.ContainsFunc(f.Tables, func(t backup.Table) bool { return t.History != "" }) {
		headings = append(headings, "HISTORY", "REVISION", "LEASES")
	}
	var rows [][]string
	for _, t := range f.Tables {
		replicas := "default"
		if t.Replicas != 0 {
			replicas = strconv.Itoa(t.Replicas)
		}
		rows = append(rows, []string{
			t.Name, phrase.Number(uint64(t.Rows)), phrase.Number(uint64(t.Deleted)), bytesize.Text(t.Bytes), replicas, t.Position.String(), t.Node, t.Time.Format(time.RFC3339),
			phrase.OrDash(string(t.History)), revisionText(t.Revision), strconv.Itoa(t.Leases),
		}[:len(headings)])
	}
	return a.WriteTable(headings, rows)
}

// revisionText returns a revision, or a dash for a table without one.
func revisionText(revision int64) string {
	if revision == 0 {
		return "-"
	}
	return strconv.FormatInt(revision, 10)
}

func (a *app) backupVerify(c *cli.Context) error {
	paths, err := backupPaths(c)
	if err != nil {
		return err
	}
	from, found, err := a.findArchive(c, paths)
	if err != nil {
		return err
	}
	if found != nil {
		return a.verifyArchive(c, from, found)
	}
	if c.Bool("newest") {
		return fault.Usagef("backup verify: --newest needs an archive, and %s is none", paths[0])
	}
	files, err := openBackups(c.Context, from, paths, false)
	if err != nil {
		return err
	}
	defer files.Close()
	if err = files.Check(); err != nil && len(files) > 1 {
		return storage.Explain(err)
	}
	if err = a.writeVerified(files, console.Format(c)); err != nil {
		return err
	}
	backup.NoteLimits(a, files, backup.Selection{})
	if last := files[len(files)-1]; len(last.Missing) > 0 {
		return backup.PartialError(last.Name, last.Missing)
	}
	return nil
}

func (a *app) writeVerified(files backup.Chain, format string) error {
	if format == console.FormatJSON {
		return a.WriteJSON(map[string]backup.Chain{"backups": files})
	}
	for _, f := range files {
		verdict := ": " + verdictOn(&f.Contents) + ": "
		if _, err := fmt.Fprintln(a.Stdout, escape.Lines(f.Name+verdict+f.Describe())); err != nil {
			return err
		}
	}
	return nil
}

// verdictOn returns what `backup verify` calls a backup whose checksum is right.
func verdictOn(c *backup.Contents) string {
	switch {
	case len(c.Tables) == 0:
		return "undamaged, but without any table"
	case len(c.Missing) > 0:
		return "undamaged"
	}
	return "ok"
}

// backupPaths returns the arguments of a command that takes a chain of backups.
func backupPaths(c *cli.Context) ([]string, error) {
	return console.Args(c, slices.Repeat([]string{"FILE|-"}, max(1, c.NArg()))...)
}

func readSelection(c *cli.Context) (backup.Selection, error) {
	for _, flag := range []string{"table", "exclude"} {
		for _, name := range c.StringSlice(flag) {
			if err := api.CheckTable(name); err != nil {
				return backup.Selection{}, fault.Usagef("--%s: %w", flag, err)
			}
		}
	}
	s := backup.Selection{Only: c.StringSlice("table"), Except: c.StringSlice("exclude")}
	for _, name := range s.Only {
		if !s.Has(name) {
			return backup.Selection{}, fault.Usagef("--table and --exclude both name table %s", name)
		}
	}
	return s, nil
}
