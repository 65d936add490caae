//go:build unix

package lock

import (
	"context"
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"os/signal"
	"slices"
	"syscall"
	"time"

	"github.com/urfave/cli/v2"

	"tidal/node/kit/fault"
	"tidal/node/kit/sleep"
)

// front is the process that the caller has started.
type front struct {
	*app

	name    string // of the lock
	signals chan os.Signal
	witness *witness
	guard   exec.Cmd
	link    *os.File
	earlier []process // children from before the guard, such as that of `> >(tee log)`

	terminating bool // it has passed SIGTERM on
	interrupted bool // the job has got SIGINT
}

func (a *app) front(c *cli.Context) error {
	if err := checkArgs(c); err != nil {
		return err
	}
	if _, err := a.Target(c); err != nil {
		return err
	}
	f := &front{app: a, name: c.Args().Get(1), signals: catchSignals()}
	defer signal.Stop(f.signals)
	signal.Notify(f.signals, syscall.SIGCHLD)
	if err := adoptOrphans(); err != nil {
		return err
	}
	code, err := f.run(c.Context, guardArguments(c))
	if err != nil {
		return err
	}
	if f.interrupted && code == exitCodeOf(syscall.SIGINT) {
		dieOfInterrupt(c.Context)
	}
	return exitWith(code)
}

// guardArguments returns the command line once more.
func guardArguments(c *cli.Context) []string {
	args := []string{"--holder=" + holderOf(c)}
	for _, flag := range c.Command.Flags {
		name := flag.Names()[0]
		if !c.IsSet(name) || name == "holder" {
			continue
		}
		values := []string{c.String(name)}
		if _, repeated := flag.(*cli.StringSliceFlag); repeated {
			values = c.StringSlice(name)
		}
		for _, value := range values {
			args = append(args, "--"+name+"="+value)
		}
	}

	tableAndName := c.Args().Slice()[:2]
	command := c.Args().Slice()[2:]
	return slices.Concat(args, tableAndName, []string{"--"}, command)
}

// run starts the helpers, and returns the exit code.
func (f *front) run(ctx context.Context, args []string) (code int, err error) {
	if f.witness, err = startWitness(); err != nil {
		return 0, err
	}
	defer f.witness.dismiss()
	if err = ctx.Err(); err != nil {
		return 0, err
	}
	f.earlier = descendants(listProcesses(), os.Getpid())
	f.guard.Stdin = f.Stdin
	f.guard.Stdout = f.Stdout
	f.guard.Stderr = f.Stderr
	if f.link, err = startHelper(&f.guard, guardName, args...); err != nil {
		return 0, err
	}
	code, err = f.follow(ctx)
	// The end of the command can overtake the signal that has caused it.
	f.interrupted = f.interrupted || (code == exitCodeOf(syscall.SIGINT) && f.witness.saw(syscall.SIGINT))
	return code, err
}

// follow passes signals on until the guard has ended, or holds the lock only for what the command has left behind.
func (f *front) follow(ctx context.Context) (int, error) {
	reports := receiveReports(f.link)
	finished := false
	for {
		select {
		case s := <-f.signals:
			f.pass(numberOf(s))
		case r, open := <-reports:
			switch {
			case !open:
				return f.awaitGuard(ctx, finished)
			case r.Left == "":
				finished = true
			case !f.terminating:
				sendSignal(f.link, leaving)
				f.Notef("lock %s stays held until these processes of the command have ended: %s", f.name, r.Left)
				return r.Code, nil
			}
		}
	}
}

func receiveReports(link *os.File) <-chan report {
	reports := make(chan report)
	go func() {
		defer close(reports)
		for lines := json.NewDecoder(link); ; {
			var r report
			if lines.Decode(&r) != nil {
				return
			}
			reports <- r
		}
	}()
	return reports
}

func (f *front) pass(s syscall.Signal) {
	switch {
	case s == syscall.SIGCHLD:
		_ = f.guard.Process.Signal(syscall.SIGCONT) // it may have ended, and not stopped
	case f.witness.saw(s):
		f.interrupted = f.interrupted || s == syscall.SIGINT
	default:
		f.terminating = f.terminating || s == syscall.SIGTERM
		sendSignal(f.link, s)
	}
}

// awaitGuard returns the guard's exit code. Unless the guard has finished its work, it kills the command's processes.
func (f *front) awaitGuard(ctx context.Context, finished bool) (int, error) {
	_ = f.guard.Wait() // its state has the exit code
	if !finished {
		f.killOrphans(context.WithoutCancel(ctx))
	}
	if state := f.guard.ProcessState; !state.Exited() {
		return 0, fault.WithCode(fault.Aborted, fmt.Errorf("lock %s will expire, and the command was stopped: %s has ended by a %s", f.name, guardName, state))
	}
	return f.guard.ProcessState.ExitCode(), nil
}

func (f *front) killOrphans(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, killPatience)
	defer cancel()
	for {
		all := slices.DeleteFunc(listProcesses(), func(p process) bool {
			return p.ended || slices.ContainsFunc(f.earlier, func(e process) bool { return e.pid == p.pid })
		})
		orphans := descendants(all, os.Getpid())
		signalAll(orphans, syscall.SIGKILL)
		if len(orphans) == 0 || !sleep.For(ctx, killInterval) {
			return
		}
	}
}

// dieOfInterrupt ends this process by SIGINT, since only then does a shell stop its script. It returns if that signal
// was ignored at the start.
func dieOfInterrupt(ctx context.Context) {
	const delivery = 200 * time.Millisecond
	signal.Reset(syscall.SIGINT)
	if syscall.Kill(os.Getpid(), syscall.SIGINT) == nil {
		sleep.For(context.WithoutCancel(ctx), delivery)
	}
}
