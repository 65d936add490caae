package lock

import (
	"context"
	"fmt"

	"github.com/urfave/cli/v2"
)

// IsHelper is false: on Windows one process does everything.
func IsHelper(func(string) (string, bool)) bool { return false }

// lock runs the command until it ends or the lock is lost. The console gives Ctrl-C to the command as well.
func (a *app) lock(c *cli.Context) error {
	if err := checkArgs(c); err != nil {
		return err
	}
	k, err := a.contend(c)
	if err != nil {
		return err
	}
	defer k.cl.Close()
	l, err := k.acquire(c.Context)
	if err != nil {
		return err
	}
	defer k.release(c.Context, l)
	held, cancel := l.Context(context.WithoutCancel(c.Context))
	defer cancel()
	cmd := k.command(l)
	if err = cmd.Start(); err != nil {
		return fmt.Errorf("start the command: %w", err)
	}
	spare := context.AfterFunc(held, func() { _ = cmd.Process.Kill() }) // it may have ended
	_ = cmd.Wait()                                                      // its state has the exit code
	if !spare() {
		return k.lost("the command was stopped", context.Cause(held))
	}
	return exitWith(cmd.ProcessState.ExitCode())
}
