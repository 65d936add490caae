package backup

import (
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/urfave/cli/v2"

	"tidal/cmd/tidal/internal/console"
	"tidal/node/api"
	"tidal/node/backup"
	"tidal/node/backup/archive"
	"tidal/node/backup/storage"
	"tidal/node/kit/bytesize"
	"tidal/node/kit/escape"
	"tidal/node/kit/fault"
	"tidal/node/kit/phrase"
	"tidal/node/kit/shelltext"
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

// commandLine is a command of `tidal backup` for a hint. It begins as the command that the user gave,
// so that the hint has the same cluster, bucket and keys, and works as it is printed.
type commandLine struct {
	command   string
	arguments []string
	flags     map[string][]string // a switch has no values
}

func commandLineOf(c *cli.Context) commandLine {
	l := commandLine{command: c.Command.Name, arguments: c.Args().Slice(), flags: map[string][]string{}}
	for _, flag := range c.Command.Flags {
		name := flag.Names()[0]
		if !c.IsSet(name) {
			continue
		}
		switch flag.(type) {
		case *cli.BoolFlag:
			if c.Bool(name) {
				l.flags[name] = nil
			}
		case *cli.StringSliceFlag:
			l.flags[name] = c.StringSlice(name)
		default:
			l.flags[name] = []string{c.String(name)}
		}
	}
	return l
}

// with returns the line with other values of a flag, or with a switch.
func (l commandLine) with(flag string, values ...string) commandLine {
	l.flags = maps.Clone(l.flags)
	l.flags[flag] = values
	return l
}

// forCommand returns the line of status, verify or list for the same archive or backup.
func (l commandLine) forCommand(command string) commandLine {
	l.command = command
	l.arguments = l.arguments[len(l.arguments)-1:] // the last file of a chain has all tables
	l.flags = maps.Clone(l.flags)
	maps.DeleteFunc(l.flags, func(name string, _ []string) bool {
		if name == "identity" {
			return command == "status"
		}
		return name != "s3-endpoint" && name != "instance-credentials"
	})
	return l
}

// String returns the line for a shell.
func (l commandLine) String() string {
	words := []string{"tidal", "backup", l.command}
	for _, argument := range l.arguments {
		if argument != "-" && strings.HasPrefix(argument, "-") {
			argument = "./" + argument
		}
		words = append(words, shelltext.Quote(argument))
	}
	for _, name := range slices.Sorted(maps.Keys(l.flags)) {
		if len(l.flags[name]) == 0 {
			words = append(words, "--"+name)
		}
		for _, value := range l.flags[name] {
			words = append(words, "--"+name, shelltext.Quote(value))
		}
	}
	return strings.Join(words, " ")
}

func (a *app) backupKeygenCommand() *cli.Command {
	return &cli.Command{
		Name:      "keygen",
		Usage:     "make a key for encrypted backups",
		UsageText: "tidal backup keygen FILE",
		Description: "Writes the private key to FILE, for --identity, and prints the public key, for --recipient. Only a restore needs FILE:\n" +
			"keep it away from the servers and the bucket. Keys of the program age work too.",
		Action: a.backupKeygen,
	}
}

func (a *app) backupKeygen(c *cli.Context) error {
	args, err := console.Args(c, "FILE")
	if err != nil {
		return err
	}
	if args[0] == "-" {
		return fault.Usagef("backup keygen: stdout gets the public key: name a file for the private one")
	}
	public, err := archive.GenerateKey(args[0], time.Now())
	if errors.Is(err, fs.ErrExist) {
		return fault.WithHint(fault.WithCode(fault.Refused, err), "a key is never replaced, because backups may need it; its public key is in the file's comment")
	}
	if err != nil {
		return fault.WithCode(fault.Config, fmt.Errorf("write the key: %w", err))
	}
	a.Notef("wrote the private key to %s; without it nothing can be restored, so keep a copy in another place", args[0])
	_, err = fmt.Fprintln(a.Stdout, public)
	return err
}
