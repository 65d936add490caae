package serve

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"os"
	"os/signal"
	"runtime/debug"
	"strings"
	"sync"
	"syscall"
	"time"

	"github.com/urfave/cli/v2"

	"tidal/cmd/tidal/internal/console"
	"tidal/node"
	"tidal/node/api"
	"tidal/node/binaries"
	"tidal/node/config"
	"tidal/node/kit/dialer"
	"tidal/node/kit/fault"
)

// app is the receiver of the commands in this package.
type app struct{ console.App }

const (
	// configSettleTime is the time for which a configuration file must be unchanged to count as
	// completely written.
	configSettleTime = time.Second
	// configRetryInterval is the pause between two attempts to read a configuration file that is
	// invalid, but may still be being written.
	configRetryInterval = 100 * time.Millisecond
)

// Command returns `tidal serve`. In a build for tests, faults injects defects into the node.
func Command(sh console.App, faults func(*node.Options) error) *cli.Command {
	a := &app{sh}
	flags := &nodeFlags{}
	return &cli.Command{
		Name:  "serve",
		Usage: "run a node",
		Description: "The first SIGTERM or SIGINT drains the node and stops it gracefully; the second stops it at once. SIGHUP\n" +
			"reloads the certificate files, which also happens every few seconds.\n" +
			"Each configuration key is also a flag and an environment variable.\n" +
			"--check tests whether the node could start. It reads the configuration, the certificates and the data's\n" +
			"format, and opens neither the port nor a database that is in use.",
		Flags: append(configFlags(flags),
			&cli.BoolFlag{
				Name:        "check",
				Destination: &flags.check,
				Usage:       "check the configuration, the certificates and the data's format, and start nothing",
			},
			console.LogFormatFlag(),
			console.LogLevelFlag(),
		),
		Action: func(c *cli.Context) error { return a.serveInRole(c, flags, faults) },
	}
}

// serve runs the node. onTrial is nil unless this binary runs on trial.
func (a *app) serve(c *cli.Context, flags *nodeFlags, faults func(*node.Options) error, onTrial *binaries.Running) error {
	if _, err := console.Args(c); err != nil {
		return fault.WithHint(err, "name the configuration file with a flag: tidal serve --config FILE")
	}
	log, err := a.Logger(c)
	if err != nil {
		return err
	}
	conf, levels, err := a.serveConfig(c, flags)
	for err != nil && !flags.check && beingWritten(flags.file) {
		time.Sleep(configRetryInterval)
		conf, levels, err = a.serveConfig(c, flags)
	}
	if err != nil {
		return err
	}
	if flags.check {
		if err = binaries.CheckCallingNode(c.Context, conf.Node.ID, cleanEnviron(os.Environ())); err != nil {
			return fault.WithCode(fault.Config, err)
		}
		return fault.WithCode(fault.Config, node.Check(conf, a.Version, levels))
	}
	program, err := installedPath(onTrial)
	if err != nil {
		return err
	}
	inherited, err := inherit(a.Env)
	if err != nil {
		return fault.WithCode(fault.Config, err)
	}

	// The database creates its files with the widest mode that the umask allows, and they hold the rows.
	defer syscall.Umask(syscall.Umask(0o077))

	// A closed log pipe or terminal must not kill the node: without a drain, requests would be
	// refused.
	signal.Ignore(syscall.SIGPIPE)
	reload := make(chan os.Signal, 1)
	signal.Notify(reload, syscall.SIGHUP)
	stopNow, done := secondSignal()
	defer done()
	defer paceGC(a.Env)()
	defer a.LimitHeap(c.Context, log)()
	store := binaries.New(program, os.Args, cleanEnviron(os.Environ()), a.Version, levels)
	trials := binaries.NewTrials(store, conf.Node.ID, conf.Node.Data, onTrial)
	trials.ConfigFile = a.sources(c, flags).File
	o := node.Options{
		Config:  conf,
		Version: a.Version,
		Levels:  levels,
		Log:     log,
		Listen:  inherited.listen,
		Dial:    new(dialer.Dialer).DialContext,
		Lock:    inherited.lock,
		Program: trials,
		Trials:  trials,
		Notice:  reportFailedTrial(c.Context, log, trials, a.notifier(c.Context)),
		Status:  a.statusNotifier(c.Context),
		Alive:   a.watchdogNotifier(c.Context),
		Reload:  reload,

		PortInherited: inherited.port != nil,
		PortFixed:     inherited.systemd,
		NextConfig:    nextConfig(a.sources(c, flags)),
	}
	if err = faults(&o); err != nil {
		return fault.WithCode(fault.Config, errors.Join(err, inherited.close()))
	}
	err = errors.Join(node.Run(c.Context, stopNow, o), inherited.close())
	select {
	case <-stopNow:
		return fault.WithCode(fault.Interrupted, errors.Join(errors.New("stopped at once by a second signal"), err))
	default:
	}
	if next, ok := errors.AsType[*node.RestartError](err); ok {
		return restartInPlace(c.Context, log, trials, next, inherited.systemd)
	}
	return exitError(err)
}

// exitError attaches the exit code and hint to the error of node.Run. A supervisor restarts
// the node unless the code is 3.
func exitError(err error) error {
	switch {
	case errors.As(err, new(*node.DiskError)): // It has its own code and hint.
		return err
	case errors.Is(err, node.ErrMoved):
		return fault.WithHint(fault.WithCode(fault.Failed, err), "start the node again: it uses the data that is now at that path; make its supervisor wait until the volume is mounted")
	case errors.Is(err, node.ErrLocked):
		return fault.WithCode(fault.Locked, err)
	case errors.Is(err, node.ErrSetup):
		return fault.WithCode(fault.Config, err)
	case errors.Is(err, node.ErrSlowClose), errors.Is(err, node.ErrPort):
		return fault.WithCode(fault.Failed, err)
	case errors.Is(err, node.ErrStalled):
		return fault.WithHint(fault.WithCode(fault.Failed, err), "the log has a dump of all goroutines; start the node again once that cause is gone")
	}
	return fault.WithCode(fault.Internal, err)
}

// beingWritten reports whether the file at path has changed so recently that it may be incomplete.
// serve reads such a configuration file again instead of failing, because it would exit with code
// 3, and a supervisor does not restart the node after that code.
func beingWritten(path string) bool {
	info, err := os.Stat(path)
	return err == nil && !info.IsDir() && time.Since(info.ModTime()).Abs() < configSettleTime
}

// serveConfig returns the validated configuration and the supported feature levels.
func (a *app) serveConfig(c *cli.Context, flags *nodeFlags) (config.Config, api.Levels, error) {
	e, err := a.loadConfig(c, flags)
	if err != nil {
		return config.Config{}, api.Levels{}, err
	}
	if err = e.Validate(); err != nil {
		return config.Config{}, api.Levels{}, fault.WithHint(fault.WithCode(fault.Config, wrongConfig(err)), "`tidal config explain` with the same flags shows where each value came from")
	}
	levels, err := a.Levels()
	return e.Config, levels, fault.WithCode(fault.Config, err)
}

// restartInPlace replaces this process with the node's next incarnation, unless a stop signal
// has arrived.
func restartInPlace(ctx context.Context, log *slog.Logger, trials *binaries.Trials, files *node.RestartError, systemd bool) error {
	if ctx.Err() != nil {
		return files.Close()
	}
	log.InfoContext(ctx, "restarting in place", "program", trials.NextProgram())
	// Ignore SIGHUP across the exec. Otherwise the signal could kill the next incarnation before it
	// has installed its handler.
	signal.Ignore(syscall.SIGHUP)
	err := trials.Exec(func(program string, more ...string) error {
		return execSelf(program, os.Args, append(cleanEnviron(os.Environ()), more...), files, systemd)
	})
	// The exec has failed. Exit with a code after which the supervisor starts the node again.
	return fault.WithCode(fault.Failed, errors.Join(err, files.Close()))
}

// secondSignal returns a channel that is closed at the second SIGINT or SIGTERM. The first signal
// cancels main's context instead. Call done to stop watching for the signals.
func secondSignal() (stopNow <-chan struct{}, done func()) {
	signals := make(chan os.Signal, 2)
	signal.Notify(signals, os.Interrupt, syscall.SIGTERM)
	stop := make(chan struct{})
	ended := make(chan struct{})
	quit := make(chan struct{})
	go func() {
		defer close(ended)
		for range 2 {
			select {
			case <-signals:
			case <-quit:
				return
			}
		}
		close(stop)
	}()
	return stop, func() {
		signal.Stop(signals)
		close(quit)
		<-ended
	}
}

// serveInRole runs this process in the role that its environment gives it: as a normal node, as a
// node whose new binary is on trial, or as the guard process that watches such a trial.
func (a *app) serveInRole(c *cli.Context, flags *nodeFlags, faults func(*node.Options) error) error {
	if binaries.IsGuard(a.Env) {
		return binaries.RunGuard(a.Env, a.Stdin)
	}

	onTrial, err := binaries.Resume(a.Env)
	if err != nil {
		return fault.WithCode(fault.Failed, err)
	}
	if onTrial == nil {
		return a.serve(c, flags, faults, nil)
	}

	defer func() {
		// Write a panic of this goroutine to the trial's log here. The runtime would not do that,
		// because main recovers the panic.
		if cause := recover(); cause != nil {
			_, _ = fmt.Fprintf(onTrial, "panic: %v\n%s", cause, debug.Stack()) // this writer never fails
			panic(cause)                                                       //nolint:forbidigo // main reports it
		}
	}()

	a.Stderr = io.MultiWriter(onTrial, a.Stderr)
	err = a.serve(c, flags, faults, onTrial)
	if onTrial.Ended() {
		return err
	}
	if c.Err() != nil {
		onTrial.NoteStop()
		return err
	}

	err = failedTrialError(err)
	toTrial := console.App{Stderr: onTrial}
	toTrial.ReportError(err)
	return err
}

// failedTrialError returns the error for a binary on trial that has stopped without being asked to.
// The exit code is always 1, because after exit code 0 or 3 the supervisor would not start the node
// again with its old binary.
func failedTrialError(cause error) error {
	text := "the binary on trial has ended"
	if cause != nil {
		text += ": " + cause.Error()
	}
	return fault.WithHint(fault.WithCode(fault.Failed, errors.New(text)), "start the node again, which runs the old binary")
}

// installedPath returns the path of the binary that the supervisor runs to start this node.
func installedPath(onTrial *binaries.Running) (string, error) {
	if onTrial != nil {
		return onTrial.InstalledPath(), nil
	}
	return ownProgram(os.Args[0])
}

// reportFailedTrial wraps a node's Notice callback, which may be nil. If the previous process was a
// binary that failed its trial, the wrapper logs the failure at its first call. By then the node
// has locked its data directory, which proves that the trial is over.
func reportFailedTrial(ctx context.Context, log *slog.Logger, trials *binaries.Trials, notice func(node.Notice)) func(node.Notice) {
	failed := trials.NoteFailure()
	if failed == nil {
		return notice
	}
	report := sync.OnceFunc(func() {
		log.WarnContext(ctx, "a new binary has failed its trial: the node runs the installed binary",
			"roll", failed.Roll, "sha256", failed.SHA256, "why", failed.Why, "log", strings.Join(failed.Log, "\n"))
		if err := trials.ForgetFailure(); err != nil {
			log.WarnContext(ctx, "the files of the trial were not removed", "error", err)
		}
	})
	return func(what node.Notice) {
		report()
		if notice != nil {
			notice(what)
		}
	}
}
