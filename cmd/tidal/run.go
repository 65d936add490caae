package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"runtime/debug"

	"github.com/urfave/cli/v2"

	"tidal/cmd/tidal/internal/commands/access"
	"tidal/cmd/tidal/internal/commands/backup"
	"tidal/cmd/tidal/internal/commands/bench"
	"tidal/cmd/tidal/internal/commands/bundle"
	"tidal/cmd/tidal/internal/commands/certs"
	"tidal/cmd/tidal/internal/commands/check"
	"tidal/cmd/tidal/internal/commands/clients"
	"tidal/cmd/tidal/internal/commands/cluster"
	contextcommand "tidal/cmd/tidal/internal/commands/contexts"
	"tidal/cmd/tidal/internal/commands/etcd"
	"tidal/cmd/tidal/internal/commands/events"
	"tidal/cmd/tidal/internal/commands/leases"
	"tidal/cmd/tidal/internal/commands/lock"
	"tidal/cmd/tidal/internal/commands/nodes"
	"tidal/cmd/tidal/internal/commands/roll"
	"tidal/cmd/tidal/internal/commands/rows"
	"tidal/cmd/tidal/internal/commands/status"
	"tidal/cmd/tidal/internal/commands/tables"
	"tidal/cmd/tidal/internal/commands/top"
	"tidal/cmd/tidal/internal/commands/wait"
	"tidal/cmd/tidal/internal/console"
	"tidal/node/kit/fault"
	"tidal/node/kit/looking"
	"tidal/roll/contexts"
)

// app is the receiver of the commands in this package.
type app struct{ console.App }

// run runs the command line args, whose first word is the program's name, and
// returns the process's exit code. It is main without the process.
func run(ctx context.Context, args []string, stdin io.Reader, stdout, stderr io.Writer, env func(string) (string, bool)) (code int) {
	a := &app{console.App{Stdin: stdin, Stdout: stdout, Stderr: stderr, Env: env, Version: version(), Levels: levels}}
	a.OwnProgram = roll.OwnProgram()
	a.Arguments = args
	a.PrintsToTerminal = console.IsTerminal(stdout)
	if roll.IsGuard(&a.App) {
		return roll.RunGuard(ctx, &a.App)
	}

	defer func() {
		if p := recover(); p != nil {
			if top.IsScreen(a.Env) {
				panic(p) //nolint:forbidigo // the parent prints it after restoring the terminal
			}
			_, _ = fmt.Fprintf(stderr, "tidal: internal error: %v\n%s", p, debug.Stack())
			code = int(fault.Internal)
		}
	}()
	err := a.runLine(ctx, args)
	if err != nil && !errors.Is(err, console.ErrReported) {
		a.ReportError(err)
	}
	return int(fault.CodeOf(err))
}

func (a *app) runLine(ctx context.Context, args []string) error {
	// Each command gets a copy of the App, so this comes before the commands are made and the line can be parsed.
	var l commandLine
	a.Completer = hintCompleter{a, &l}

	root := a.root() //nolint:contextcheck,nolintlint // each command gets ctx through its cli.Context when it runs
	l, err := parse(root, args[min(1, len(args)):])
	if err != nil {
		return err
	}
	// A node logs these warnings, and top and lock have further processes.
	if len(l.path) > 0 && !l.path[0].Hidden && l.path[0].Name != "serve" && !top.IsScreen(a.Env) && !lock.IsHelper(a.Env) {
		for _, text := range a.MisspeltVariables() {
			a.Notef("warning: %s", text)
		}
	}
	for _, flag := range l.repeatedFlags() {
		a.Notef("warning: %s is given more than once, and only its last value counts", flag)
	}
	if l.help || len(l.path) == 0 {
		return a.writeHelp(root, &l)
	}

	if l.onlyLooks() {
		ctx = looking.Mark(ctx)
	}
	err = root.RunContext(ctx, l.words(root))
	if _, file := errors.AsType[*fs.PathError](err); !file && fault.CodeOf(err) == fault.Usage && contexts.HintOf(err) == "" {
		err = fault.WithHint(err, usageHint(err, &l, root.Name))
	}
	return a.withClusterInHint(err, &l) //nolint:contextcheck,nolintlint // It runs no command.
}

func (a *app) writeHelp(root *cli.App, l *commandLine) error {
	c := rootCommand(root)
	called := l.called(root.Name)
	if len(l.path) > 0 {
		c = l.path[len(l.path)-1]
	}
	_, err := io.WriteString(a.Stdout, helpOf(called, c))
	return err
}

// rootUsage says what tidal is. The README begins with the same words.
const rootUsage = "a replicated key-value store with built-in tools for certificates, rolling restarts and monitoring, " +
	"made so that no request fails during a planned change"

const rootDescription = "Make the certificates, run a node on each host, restart the nodes one by one, and watch them:\n\n" +
	"   tidal certs gen --cluster prod --wildcard '*.db.example.com'\n" +
	"   tidal serve --config tidal.toml\n" +
	"   tidal roll --cluster prod\n" +
	"   tidal top --cluster prod\n\n" +
	"The commands status, check, top, roll and certs also work on etcd, Patroni, NATS and Valkey Cluster. " +
	"`tidal context add --help` shows how to describe such a cluster."

// root returns the tree of commands.
func (a *app) root() *cli.App {
	return &cli.App{
		Name:                      "tidal",
		HelpName:                  "tidal",
		Usage:                     rootUsage,
		UsageText:                 "tidal COMMAND [flags] [arguments]",
		Description:               rootDescription,
		HideVersion:               true,
		HideHelp:                  true, // runLine writes the help
		DisableSliceFlagSeparator: true,
		Reader:                    a.Stdin,
		Writer:                    a.Stdout,
		ErrWriter:                 a.Stderr,
		// run reports errors and chooses the exit code.
		ExitErrHandler: func(*cli.Context, error) {},
		OnUsageError: func(c *cli.Context, err error, _ bool) error {
			return flagError(c, err)
		},
		Commands: a.commands(),
	}
}

// serverCommands are the commands that run a node or a part of one, or read its files.
type serverCommands struct {
	serve, proxy, dev, config *cli.Command
	debug                     []*cli.Command // below `tidal debug`
}

func (a *app) debugCommand(ofStoppedNode []*cli.Command) *cli.Command {
	return &cli.Command{
		Name:  "debug",
		Usage: "collect a bundle for a bug report, or inspect the data directory of a stopped node",
		Description: "A data directory is only read, and may be on a read-only mount.\n" +
			"The exit code is 9 if a node is using it, and 3 if its data is unreadable.",
		Subcommands: append([]*cli.Command{bundle.Command(a.App)}, ofStoppedNode...),
	}
}

func (a *app) commands() []*cli.Command {
	server := a.serverCommands()
	all := []*cli.Command{
		server.serve,
		server.dev,
		certs.JoinCommand(a.App),
		tables.Command(a.App),
		rows.Command(a.App),
		leases.Command(a.App),
		lock.Command(a.App),
		access.Command(a.App),
		status.Command(a.App),
		clients.Command(a.App),
		events.Command(a.App),
		nodes.Command(a.App),
		cluster.Command(a.App),
		backup.Command(a.App),
		etcd.Command(a.App),
		server.proxy,
		roll.Command(a.App),
		roll.SwitchoverCommand(a.App),
		top.Command(a.App, a.topFault),
		check.Command(a.App),
		bench.Command(a.App),
		wait.Command(a.App),
		certs.Command(a.App),
		contextcommand.Command(a.App),
		server.config,
		a.debugCommand(server.debug),
		a.completionCommand(),
		a.completeCommand(),
		a.manualCommand(),
		a.versionCommand(),
	}
	create := find(find(all, "backup").Subcommands, "create")
	create.Action = a.RefuseEmptyStranger(create.Action)
	for _, c := range all {
		prepare(c, "tidal")
	}
	return all
}

// prepare sets the common defaults of a command tree. under is the full name of the parent command.
func prepare(c *cli.Command, under string) {
	path := under + " " + c.Name
	switch {
	case c.UsageText != "":
	case len(c.Subcommands) > 0:
		c.UsageText = path + " COMMAND [flags] [arguments]"
	case len(c.Flags) > 0:
		c.UsageText = path + " [flags]"
	default:
		c.UsageText = path
	}
	c.Flags = console.OwnFlagsFirst(c.Flags)
	c.HideHelp = true
	c.OnUsageError = func(c *cli.Context, err error, _ bool) error {
		return flagError(c, err)
	}
	for _, sub := range c.Subcommands {
		prepare(sub, path)
	}
}
