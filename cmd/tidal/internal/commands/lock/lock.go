package lock

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"os/signal"
	"runtime"
	"strconv"
	"time"
	"unicode/utf8"

	"github.com/urfave/cli/v2"

	"tidal/cmd/tidal/internal/shell"
	"tidal/node/api"
	"tidal/node/client"
)

// maxName leaves room in a key for a slash and a lease.
const maxName = api.MaxKey - 17

type app struct{ shell.App }

// Command returns `tidal lock`.
func Command(sh shell.App) *cli.Command {
	a := &app{sh}
	return &cli.Command{
		Name:      "lock",
		Usage:     "run a command while holding a lock",
		UsageText: "tidal lock TABLE NAME [--ttl 15s] [--no-wait] -- COMMAND [ARGUMENT...]",
		Description: "Waits for the lock NAME of a history table, runs the command, and releases the lock. The Go client's locks,\n" +
			"etcdctl lock and etcd's package concurrency exclude it too. The command gets TIDAL_LOCK_TOKEN, a fencing\n" +
			"token that is greater than that of every earlier holder.\n\n" +
			"If the lock is lost or cannot be renewed, the command's process group gets SIGTERM, and SIGKILL before the\n" +
			"lock can expire. The exit code is then 11. It is 9 if the wait ended without the lock, and otherwise the\n" +
			"command's.",
		Flags: append(shell.ConnectFlags(), shell.RequestTimeoutFlag(),
			&cli.DurationFlag{Name: "ttl", Usage: "the lock outlives a crashed holder by this `DURATION`", Value: client.DefaultLockTTL},
			&cli.BoolFlag{Name: "no-wait", Usage: "exit with 9 if the lock is held"},
			&cli.DurationFlag{Name: "max-wait", Usage: "exit with 9 after waiting for this `DURATION`", DefaultText: "no limit"},
			&cli.StringFlag{Name: "holder", Usage: "`TEXT` that others see as the holder", DefaultText: "USER@HOST[PID]"},
		),
		Action: a.lock,
	}
}

func checkArgs(c *cli.Context) error {
	args := c.Args().Slice()
	if len(args) < 3 {
		_, err := shell.Args(c, "TABLE", "NAME", "COMMAND")
		return shell.WithHint(err, "usage: tidal lock TABLE NAME -- COMMAND [ARGUMENT...]")
	}
	switch name := args[1]; {
	case name == "" || len(name) > maxName || !utf8.ValidString(name):
		return shell.Usagef("a lock's name has 1 to %d bytes of UTF-8", maxName)
	case c.Duration("ttl") < 2*time.Second:
		return shell.Usagef("--ttl: %s is less than 2s", c.Duration("ttl"))
	case c.IsSet("max-wait") && c.Duration("max-wait") <= 0:
		return shell.Usagef("--max-wait: %s is not positive", c.Duration("max-wait"))
	case c.IsSet("max-wait") && c.Bool("no-wait"):
		return shell.Usagef("--max-wait and --no-wait exclude each other")
	}
	if err := api.CheckTable(args[0]); err != nil {
		return shell.WithCode(shell.ExitUsage, err)
	}
	if _, err := exec.LookPath(args[2]); err != nil {
		return shell.WithHint(shell.Usagef("the command cannot be run: %v", err), "no shell reads it: for a line of shell, write -- sh -c 'LINE'")
	}
	return nil
}

func (a *app) lock(c *cli.Context) error {
	if err := checkArgs(c); err != nil {
		return err
	}
	args := c.Args().Slice()
	cl, err := a.Connect(c) // without a note: cron mails whatever a job prints
	if err != nil {
		return err
	}
	defer cl.Close()
	l, err := a.acquire(c, cl, args[0], args[1])
	if err != nil {
		return fmt.Errorf("lock %s of table %s: %w", args[1], args[0], err)
	}
	lost, err := a.run(c.Context, l, args[2:], c.Duration("ttl"))
	if failed := l.Unlock(c.Context); failed != nil && !lost {
		a.Notef("warning: lock %s stays held until its lease expires: %v", args[1], failed)
	}
	if lost {
		return shell.WithCode(shell.ExitAborted, fmt.Errorf("lock %s of table %s is lost, and the command was stopped: %w", args[1], args[0], err))
	}
	return err
}

func (a *app) acquire(c *cli.Context, cl *client.Client, table, name string) (*client.Lock, error) {
	ctx, limit := c.Context, c.Duration("max-wait")
	if limit > 0 {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, limit)
		defer cancel()
	}
	if shell.IsTerminal(a.Stderr) {
		defer time.AfterFunc(time.Second, func() { a.Notef("waiting for lock %s; `tidal leases locks %s` shows its holder", name, table) }).Stop()
	}
	l, err := cl.Lock(ctx, table, name, client.LockOptions{
		TTL: c.Duration("ttl"), NoWait: c.Bool("no-wait"), Value: []byte(cmp.Or(c.String("holder"), shell.Claimant())),
	})
	switch {
	case errors.Is(err, client.ErrLocked):
		return nil, shell.WithCode(shell.ExitLocked, err)
	case errors.Is(err, context.DeadlineExceeded) && ctx.Err() != nil && !errors.Is(err, client.ErrUnreachable):
		return nil, shell.WithCode(shell.ExitLocked, shell.WithHint(fmt.Errorf("it is still held after %s", limit), "`tidal leases locks "+table+"` shows its holder"))
	}
	return l, err
}

// run runs the command until it ends or the lock is lost. Signals go to the command, which keeps the lock until it
// has ended.
func (a *app) run(ctx context.Context, l *client.Lock, argv []string, ttl time.Duration) (lost bool, _ error) {
	signals := make(chan os.Signal, 1)
	signal.Notify(signals, forwarded()...)
	defer signal.Stop(signals)
	held, cancel := l.Context(context.WithoutCancel(ctx))
	defer cancel()
	if err := cmp.Or(ctx.Err(), context.Cause(held)); err != nil {
		return false, err
	}
	cmd := exec.Command(argv[0], argv[1:]...) //nolint:gosec,noctx // the user's own command; the loop below stops it
	cmd.Stdin, cmd.Stdout, cmd.Stderr = a.Stdin, a.Stdout, a.Stderr
	cmd.Env = append(os.Environ(), "TIDAL_LOCK_TOKEN="+strconv.FormatUint(l.Token(), 10))
	cmd.WaitDelay = time.Second
	runtime.LockOSThread() // Linux kills the command when the thread that started it ends
	defer runtime.UnlockOSThread()
	restore, err := start(cmd)
	if err != nil {
		return false, fmt.Errorf("start the command: %w", err)
	}
	defer restore()
	ended := make(chan error, 1)
	go func() { ended <- cmd.Wait() }()
	for {
		select {
		case s := <-signals:
			send(cmd.Process, s)
		case err = <-ended:
			return false, exitOf(err)
		case <-held.Done():
			// A session ends a fifth of the TTL early. The last twentieth is for SIGKILL to take effect.
			stop(cmd.Process, ended, min(time.Until(l.Expires()), ttl/5)-ttl/20)
			return true, context.Cause(held)
		}
	}
}

// stop ends the command within the grace period, and kills what it leaves behind.
func stop(p *os.Process, ended <-chan error, grace time.Duration) {
	send(p, terminate)
	select {
	case <-ended: //nolint:errcheck // the command was told to end
		send(p, os.Kill)
	case <-time.After(grace):
		send(p, os.Kill)
		<-ended //nolint:errcheck // it was killed
	}
}

// exitOf returns an error with the command's exit code, as a shell reports it.
func exitOf(err error) error {
	if exit, ok := errors.AsType[*exec.ExitError](err); ok {
		return shell.WithCode(shell.ExitCode(exitCode(exit.ProcessState)), shell.ErrReported)
	}
	if errors.Is(err, exec.ErrWaitDelay) {
		return nil
	}
	return err
}
