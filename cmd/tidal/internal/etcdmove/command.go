package etcdmove

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"time"

	"github.com/urfave/cli/v2"

	"tidal/cmd/tidal/internal/shell"
	"tidal/node/api"
	"tidal/node/client"
	"tidal/roll"
)

// app is the receiver of the commands in this package.
type app struct{ shell.App }

const (
	switchWord  = "switch"         // the operator types it once the writers have stopped
	stopTimeout = 10 * time.Minute // of --stop-writers
)

// Command returns `tidal etcd`.
func Command(sh shell.App) *cli.Command {
	a := &app{sh}
	return &cli.Command{
		Name:  "etcd",
		Usage: "move the keys of an etcd into a table, or back",
		Subcommands: []*cli.Command{{
			Name:      "import",
			Usage:     "copy a running etcd into a table, with its revisions and leases",
			UsageText: "tidal etcd import --from URL --table NAME [--stop-writers COMMAND | --yes | --dry-run]",
			Description: "Checks etcd's keys against the limits, copies them, and follows etcd's changes. Stop etcd's writers then,\n" +
				"and type " + switchWord + ". The command copies the rest, compares all rows, and opens the table at etcd's revision.\n" +
				"Until then the table is closed to clients. etcd is only read. A repeated command continues the copy.",
			Flags: moveFlags(
				&cli.StringFlag{Name: "from", Usage: "`URL` of etcd, or several with commas"},
				&cli.StringFlag{Name: "history", Usage: "keep the table's revisions for `RETENTION`: above 10m, or manual", DefaultText: "1h, or the table's setting"},
				&cli.BoolFlag{Name: "dry-run", Usage: "only check etcd's keys and leases against the limits"},
			),
			Action: a.runImport,
		}, {
			Name:      "export",
			Usage:     "copy a history table into an empty etcd, with its leases",
			UsageText: "tidal etcd export --table NAME --to URL [--stop-writers COMMAND | --yes]",
			Description: "Stop the table's writers, and type " + switchWord + ". The command writes the rows in the order of their creation,\n" +
				"and compares them all. They get new revisions, so etcd's revision must not be below the table's. The table is\n" +
				"only read. A repeated command continues the copy.",
			Flags: moveFlags(
				&cli.StringFlag{Name: "to", Usage: "`URL` of etcd, or several with commas"},
				&cli.BoolFlag{Name: "allow-lower-revision", Usage: "accept an etcd below the table's revision; no client may remember one"},
			),
			Action: a.runExport,
		}},
	}
}

// moveFlags returns the flags of both directions after those of one.
func moveFlags(own ...cli.Flag) []cli.Flag {
	return slices.Concat(own, []cli.Flag{
		&cli.StringFlag{Name: "table", Usage: "`NAME` of the table"},
		&cli.StringFlag{Name: "stop-writers", Usage: "ask nothing: run the shell `COMMAND` when it is time, and switch if it succeeds"},
		&cli.BoolFlag{Name: "yes", Usage: "ask nothing: the writers have stopped already"},
	}, etcdFlags(), shell.ConnectFlags(), []cli.Flag{shell.RequestTimeoutFlag(), shell.OutputFlag()})
}

// move is the state shared by import and export.
type move struct {
	*app

	table string
	tidal *client.Client
	etcd  *etcd
}

// open validates the common flags, and returns the clients without dialing. urlFlag names etcd. The caller closes the move.
func (a *app) open(c *cli.Context, urlFlag string) (*move, error) {
	if _, err := shell.Args(c); err != nil {
		return nil, err
	}
	for _, name := range []string{urlFlag, "table"} {
		if !c.IsSet(name) {
			return nil, shell.Usagef("etcd %s: --%s is missing", c.Command.Name, name)
		}
	}
	if c.Bool("yes") && c.IsSet("stop-writers") {
		return nil, shell.Usagef("etcd %s: --yes and --stop-writers exclude each other", c.Command.Name)
	}
	m := &move{app: a, table: c.String("table")}
	err := api.CheckTable(m.table)
	if err != nil {
		return nil, shell.WithCode(shell.ExitUsage, fmt.Errorf("--table: %w", err))
	}
	if m.etcd, err = a.connectEtcd(c, urlFlag); err != nil || c.Bool("dry-run") {
		return m, err
	}
	if m.tidal, err = a.ConnectToChange(c); err != nil {
		m.close()
	}
	return m, err
}

func (m *move) close() {
	_ = m.etcd.conn.Close() // every call has ended
	if m.tidal != nil {
		m.tidal.Close()
	}
}

// awaitWriters returns once the operator has said that the writers of a source have stopped.
func (a *app) awaitWriters(ctx context.Context, c *cli.Context, source string) error {
	if command := c.String("stop-writers"); command != "" {
		a.Notef("stopping the writers of %s", source) // the command may hold a password
		if err := roll.Shell(ctx, stopTimeout, command); err != nil {
			return fmt.Errorf("--stop-writers: %w", err)
		}
		return nil
	}
	asking := *c
	asking.Context = ctx
	err := a.Confirm(&asking, "Stop everything that writes to "+source+".", switchWord)
	if code := shell.CodeOf(err); code == shell.ExitRefused {
		return shell.WithHint(shell.WithCode(code, errors.New("the switch was not confirmed")), "a script uses --stop-writers COMMAND, or --yes once the writers have stopped")
	}
	return orEnded(ctx, err)
}

// orEnded replaces an error by that of ctx, if ctx has ended.
func orEnded(ctx context.Context, err error) error {
	if err != nil && ctx.Err() != nil {
		return ctx.Err()
	}
	return err
}

func refusef(hint, format string, args ...any) error {
	return shell.WithHint(shell.WithCode(shell.ExitRefused, fmt.Errorf(format, args...)), hint)
}

// summary is the output of both directions.
type summary struct {
	Table    string `json:"table"`
	Rows     int    `json:"rows"`
	Leases   int    `json:"leases"`
	Revision int64  `json:"revision"` // of the destination
	// Switch is the time from the stop of the writers until the destination was ready.
	Switch float64 `json:"switch_seconds"`
}

func (a *app) writeSummary(c *cli.Context, s summary) error {
	if shell.Format(c) == shell.FormatJSON {
		return a.WriteJSON(s)
	}
	return a.WriteTable([]string{"TABLE", "ROWS", "LEASES", "REVISION", "SWITCH"},
		[][]string{{s.Table, strconv.Itoa(s.Rows), strconv.Itoa(s.Leases), strconv.FormatInt(s.Revision, 10), fmt.Sprintf("%.1fs", s.Switch)}})
}
