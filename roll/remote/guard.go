package remote

import (
	"context"
	"errors"
	"io"
	"os"
	"os/exec"
	"syscall"
	"time"
)

// A command goes on when its roll is killed or suspended, because interrupting it could leave a node stopped. Until it has
// ended, no other operator may stop a node either. So a command that may stop a node runs as the child of a guard, which is
// a process that keeps up the locks of the roll.

// Guard returns the process that runs a command as the child of a guard.
type Guard func(command Process) (Process, error)

type guardKey struct{}

// WithGuard returns a context under which each Process with MayStopNode runs through guard.
func WithGuard(ctx context.Context, guard Guard) context.Context {
	return context.WithValue(ctx, guardKey{}, guard)
}

// guarded returns the process that has to be started for p.
func (p Process) guarded(ctx context.Context) (Process, error) {
	guard, hasGuard := ctx.Value(guardKey{}).(Guard)
	if !hasGuard || !p.MayStopNode {
		return p, nil
	}
	return guard(p)
}

// RunAsGuard runs a command as the child of this process, and returns its exit code as a shell would. Both are in one
// process group, so the roll's signals reach both. If the command outlasts its limit, RunAsGuard kills that group, because
// a roll that is dead or suspended cannot.
func RunAsGuard(argv []string, limit time.Duration, stdin io.Reader, stdout, stderr io.Writer) (exitCode int, _ error) {
	const (
		exitOfMissingProgram = 127
		exitBeforeSignals    = 128
	)

	killer := time.AfterFunc(limit+killDelay, func() { killGroup(&os.Process{Pid: os.Getpid()}) })
	defer killer.Stop()

	command := exec.Command(argv[0], argv[1:]...) //nolint:gosec,noctx // It is the operator's own command, and runs to its end.
	command.Stdin = stdin
	command.Stdout = unfailingWriter{stdout}
	command.Stderr = unfailingWriter{stderr}
	command.WaitDelay = killDelay

	err := command.Run()
	if err == nil || errors.Is(err, exec.ErrWaitDelay) {
		return 0, nil
	}

	ended, hasEnded := errors.AsType[*exec.ExitError](err)
	if !hasEnded {
		return exitOfMissingProgram, err
	}
	if status, isKnown := ended.Sys().(syscall.WaitStatus); isKnown && status.Signaled() {
		return exitBeforeSignals + int(status.Signal()), err
	}
	return ended.ExitCode(), nil
}

// unfailingWriter drops what it cannot pass on. Otherwise the command of a killed roll would die at its next line of
// output, perhaps between the stop and the start of its node.
type unfailingWriter struct{ to io.Writer }

// Write implements io.Writer.
func (w unfailingWriter) Write(output []byte) (int, error) {
	_, _ = w.to.Write(output) // Nobody is left to read it.
	return len(output), nil
}
