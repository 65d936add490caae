package etcd

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/urfave/cli/v2"

	"tidal/cmd/tidal/internal/console"
	"tidal/node/api"
	"tidal/node/client"
	"tidal/node/kit/fault"
	"tidal/node/kit/phrase"
	"tidal/node/load/etcdmove"
	"tidal/roll/impact"
	"tidal/roll/remote"
)

// app is the receiver of the commands in this package.
type app struct{ console.App }

const (
	switchWord  = "switch"         // the operator types it once the writers have stopped
	stopTimeout = 10 * time.Minute // of --stop-writers
)

// Command returns `tidal etcd`.
func Command(sh console.App) *cli.Command {
	a := &app{sh}
	return &cli.Command{
		Name:  "etcd",
		Usage: "move the keys of an etcd into a table, or back",
		Subcommands: []*cli.Command{{
			Name:      "import",
			Usage:     "copy a running etcd into a table, with its revisions and leases",
			UsageText: "tidal etcd import --from URL --table NAME [--drop-roles] [--stop-writers COMMAND | --yes | --dry-run]",
			Description: "Checks etcd's keys against the limits, copies them, and follows etcd's changes. Stop etcd's writers then,\n" +
				"and type " + switchWord + ". The command copies the rest, compares all rows, and opens the table at etcd's revision plus 1.\n" +
				"Until then the table is closed to clients. etcd is only read. A repeated command continues the copy.\n\n" +
				"Users and roles are not copied. If etcd has roles, the command lists them and exits with 7, unless --drop-roles is given.",
			Flags: moveFlags(
				&cli.StringFlag{Name: "from", Usage: "`URL` of etcd, or several with commas"},
				&cli.StringFlag{Name: "history", Usage: "keep the table's revisions for `RETENTION`: above 10m, or manual", DefaultText: "1h, or the table's setting"},
				&cli.BoolFlag{Name: "drop-roles", Usage: "accept that etcd's roles are lost, so that each client of the table reaches every key"},
				&cli.BoolFlag{Name: "dry-run", Usage: "only check etcd's roles, and its keys and leases against the limits"},
			),
			Action: a.runImport,
		}, {
			Name:      "export",
			Usage:     "copy a history table into an empty etcd, with its leases",
			UsageText: "tidal etcd export --table NAME --to URL [--stop-writers COMMAND | --yes]",
			Description: "Stop the table's writers, and type " + switchWord + ". The command writes the rows in the order of their creation,\n" +
				"and compares them all. They get new revisions, so etcd's revision must not be below the table's. The table\n" +
				"becomes read-only. A repeated command continues the copy.",
			Flags: moveFlags(
				&cli.StringFlag{Name: "to", Usage: "`URL` of etcd, or several with commas"},
				&cli.BoolFlag{Name: "allow-lower-revision", Usage: "accept an etcd below the table's revision; no client may remember one"},
				&cli.BoolFlag{Name: "leave-writable", Usage: "go on if the table cannot be made read-only; etcd never gets its later writes"},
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
	}, etcdFlags(), console.ConnectFlags(), []cli.Flag{console.RequestTimeoutFlag(), console.OutputFlag()})
}

func (a *app) runImport(c *cli.Context) error {
	history := api.History(c.String("history"))
	if _, err := history.Retention(); err != nil && c.IsSet("history") {
		return fault.WithCode(fault.Usage, err)
	}
	return a.move(c, "from", func(m *etcdmove.Move) (etcdmove.Summary, error) {
		if err := m.CheckRoles(c.Context, c.Bool("drop-roles")); err != nil {
			return etcdmove.Summary{}, err
		}
		if c.Bool("dry-run") {
			return m.Survey(c.Context)
		}
		return m.Import(c.Context, history)
	})
}

func (a *app) runExport(c *cli.Context) error {
	return a.move(c, "to", func(m *etcdmove.Move) (etcdmove.Summary, error) {
		return m.Export(c.Context, etcdmove.ExportOptions{AnyRevision: c.Bool("allow-lower-revision"), MayStayWritable: c.Bool("leave-writable")})
	})
}

// move validates the common flags, runs a move and prints its summary. urlFlag names etcd.
func (a *app) move(c *cli.Context, urlFlag string, run func(*etcdmove.Move) (etcdmove.Summary, error)) error {
	if _, err := console.Args(c); err != nil {
		return err
	}
	if !c.IsSet(urlFlag) {
		return fault.Usagef("etcd %s: --%s is missing", c.Command.Name, urlFlag)
	}
	if !c.IsSet("table") && !c.Bool("dry-run") {
		return fault.Usagef("etcd %s: --table is missing", c.Command.Name)
	}
	if c.Bool("yes") && c.IsSet("stop-writers") {
		return fault.Usagef("etcd %s: --yes and --stop-writers exclude each other", c.Command.Name)
	}
	if err := api.CheckTable(c.String("table")); err != nil && c.IsSet("table") {
		return fault.WithCode(fault.Usage, fmt.Errorf("--table: %w", err))
	}
	etcd, err := a.connectEtcd(c, urlFlag)
	if err != nil {
		return err
	}
	defer etcd.Close()
	var tidal *client.Client
	if !c.Bool("dry-run") {
		if tidal, err = a.ConnectToChange(c); err != nil {
			return err
		}
		defer tidal.Close()
	}
	summary, err := run(etcdmove.New(operator{a, c}, etcd, tidal, c.String("table")))
	if err != nil {
		return err
	}
	if c.Bool("dry-run") {
		a.Notef("all keys and leases fit; nothing was written")
	}
	return a.writeSummary(c, summary)
}

// operator implements etcdmove.Operator with the flags and the terminal.
type operator struct {
	*app

	c *cli.Context
}

// StartProgress implements etcdmove.Operator.
func (o operator) StartProgress() phrase.Progress { return o.NewProgressLine() }

// WarnOfRefusals implements etcdmove.Operator.
func (o operator) WarnOfRefusals(ctx context.Context, tidal *client.Client, refuses func(api.ClientTraffic) bool) {
	impact.WarnOfRefusals(ctx, o, tidal, refuses)
}

// AwaitWriters returns once the operator has said that the writers of a source have stopped.
func (o operator) AwaitWriters(ctx context.Context, source string) error {
	if command := o.c.String("stop-writers"); command != "" {
		o.Notef("stopping the writers of %s", source) // the command may hold a password
		if err := remote.Shell(ctx, stopTimeout, command); err != nil {
			return fmt.Errorf("--stop-writers: %w", err)
		}
		return nil
	}
	asking := *o.c
	asking.Context = ctx
	err := o.Confirm(&asking, "Stop everything that writes to "+source+".", switchWord)
	if code := fault.CodeOf(err); code == fault.Refused {
		return fault.WithHint(fault.WithCode(code, errors.New("the switch was not confirmed")), "a script uses --stop-writers COMMAND, or --yes once the writers have stopped")
	}
	if err != nil && ctx.Err() != nil {
		return ctx.Err()
	}
	return err
}

func (a *app) writeSummary(c *cli.Context, s etcdmove.Summary) error {
	if console.Format(c) == console.FormatJSON {
		return a.WriteJSON(s)
	}
	return a.WriteTable([]string{"TABLE", "ROWS", "LEASES", "REVISION", "SWITCH"},
		[][]string{{s.Table, strconv.Itoa(s.Rows), strconv.Itoa(s.Leases), strconv.FormatInt(s.Revision, 10), fmt.Sprintf("%.1fs", s.Switch)}})
}

// etcdFlags returns etcdctl's flags for TLS and passwords. They have a prefix, because --cert and --key are tidal's.
func etcdFlags() []cli.Flag {
	return []cli.Flag{
		&cli.StringFlag{Name: "etcd-cacert", Usage: "verify etcd by the authorities in `FILE`", DefaultText: "$ETCDCTL_CACERT, or those of the system"},
		&cli.StringFlag{Name: "etcd-cert", Usage: "`FILE` with a client certificate for etcd", DefaultText: "$ETCDCTL_CERT"},
		&cli.StringFlag{Name: "etcd-key", Usage: "`FILE` with the key of that certificate", DefaultText: "$ETCDCTL_KEY"},
		&cli.StringFlag{Name: "etcd-user", Usage: "`USER` of etcd, whose password is in $ETCDCTL_PASSWORD", DefaultText: "$ETCDCTL_USER"},
	}
}

// setting returns the value of a flag of etcdFlags, or of etcdctl's variable.
func (a *app) setting(c *cli.Context, name string) string {
	variable, _ := a.Env("ETCDCTL_" + strings.ToUpper(name))
	return cmp.Or(c.String("etcd-"+name), variable)
}

const passwordHint = "give only the name of the user, and export ETCDCTL_PASSWORD"

// connectEtcd returns a client for the URLs in a flag, without dialing.
func (a *app) connectEtcd(c *cli.Context, urlFlag string) (*etcdmove.Etcd, error) {
	if strings.Contains(c.String("etcd-user"), ":") {
		err := fault.Usagef("--etcd-user has a password, and other users of this machine can read the arguments of a process")
		return nil, fault.WithHint(err, passwordHint)
	}

	o := etcdmove.EtcdOptions{
		URLs: c.String(urlFlag), URLFlag: urlFlag, Patience: console.Timeout(c), User: a.setting(c, "user"),
		CA: a.setting(c, "cacert"), Cert: a.setting(c, "cert"), Key: a.setting(c, "key"),
		RequireTLS: c.IsSet("etcd-cacert") || c.IsSet("etcd-cert") || c.IsSet("etcd-key"),
	}
	o.Password, _ = a.Env("ETCDCTL_PASSWORD")
	if o.Password == "" && o.User != "" {
		o.User, o.Password, _ = strings.Cut(o.User, ":")
		if o.Password == "" {
			return nil, fault.WithHint(fault.Usagef("--etcd-user has no password"), passwordHint)
		}
	}
	return etcdmove.Connect(o)
}
