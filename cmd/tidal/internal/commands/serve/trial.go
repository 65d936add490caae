package serve

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"os"
	"runtime/debug"
	"strings"
	"sync"

	"github.com/urfave/cli/v2"

	"tidal/cmd/tidal/internal/console"
	"tidal/node"
	"tidal/node/binaries"
	"tidal/node/kit/fault"
)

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
