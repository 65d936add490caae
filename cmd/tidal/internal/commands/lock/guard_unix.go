//go:build unix

package lock

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"os/signal"
	"runtime"
	"slices"
	"strconv"
	"syscall"
	"time"

	"github.com/urfave/cli/v2"
	"golang.org/x/sys/unix"

	"tidal/node/client"
	"tidal/node/kit/fault"
)

const (
	// lingering is the time for which the front waits for the processes that outlive the command.
	lingering = 300 * time.Millisecond
	// killInterval is the pause between two rounds of SIGKILL, which catch processes that were forked meanwhile.
	killInterval = 20 * time.Millisecond
	// killPatience is the time after which a process counts as one that cannot be killed.
	killPatience = 2 * time.Second
)

// leaving is the front's message, in the place of a signal, that it ends before the guard.
const leaving syscall.Signal = 0

// report is a message of the guard. Without Left it says that no process of the command runs.
type report struct {
	Code int    `json:"code"` // of the command
	Left string `json:"left"` // the processes that have outlived it
}

// guard is the process that holds the lock.
type guard struct {
	*contender

	link    *os.File
	signals chan os.Signal        // its own, which it outlasts
	orders  <-chan syscall.Signal // of the front
}

func (a *app) guard(c *cli.Context, link *os.File) error {
	g := &guard{link: link, signals: catchSignals(), orders: receiveSignals(link)}
	signal.Notify(make(chan os.Signal, 1), syscall.SIGPIPE) // a closed stderr must not end it
	err := g.hold(c, a)
	g.tell(report{})
	return err
}

func (g *guard) tell(r report) {
	_ = json.NewEncoder(g.link).Encode(r) //nolint:errchkjson // the front may have gone
}

func (g *guard) hold(c *cli.Context, a *app) (err error) {
	if g.contender, err = a.contend(c); err != nil {
		return err
	}
	defer g.cl.Close()
	l, err := g.await(c.Context)
	if err != nil {
		return err
	}
	held, cancel := l.Context(context.WithoutCancel(c.Context))
	defer cancel()
	runtime.LockOSThread() // Linux kills the command when the thread that started it ends
	defer runtime.UnlockOSThread()
	f, err := g.start(l)
	if err != nil {
		g.release(c.Context, l)
		return err
	}
	code, complete := g.watch(held, f)
	if complete {
		g.release(c.Context, l)
		return exitWith(code)
	}
	// A session ends a fifth of the TTL early. The last twentieth is for SIGKILL to take effect.
	ttl := g.options.TTL
	if !f.stop(min(time.Until(l.Expires()), ttl/5) - ttl/20) {
		return g.lost("these processes of the command cannot be stopped: "+describe(f.members()), context.Cause(held))
	}
	cause := context.Cause(held)
	_ = l.Unlock(c.Context) // the lease expires otherwise
	return g.lost("the command was stopped", cause)
}

// await waits for the lock, until the front has gone, or a signal arrives that would end flock.
func (g *guard) await(ctx context.Context) (*client.Lock, error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	var l *client.Lock
	result := make(chan error)
	go func() {
		var err error
		l, err = g.acquireAcrossStops(ctx)
		result <- err
	}()
	var ending syscall.Signal
	receive := func(s syscall.Signal) {
		if s != syscall.SIGWINCH {
			ending = cmp.Or(ending, s)
			cancel()
		}
	}
	for orders := g.orders; ; {
		select {
		case s := <-g.signals:
			receive(numberOf(s))
		case s, open := <-orders:
			if !open {
				s = syscall.SIGKILL
				orders = nil
			}
			receive(s)
		case err := <-result:
			if ctx.Err() == nil {
				return l, err
			}
			if err == nil {
				g.release(ctx, l)
			}
			return nil, exitWith(exitCodeOf(cmp.Or(ending, syscall.SIGINT)))
		}
	}
}

// acquireAcrossStops joins the queue again if a waiting job was suspended for longer than its lease lasts.
func (g *guard) acquireAcrossStops(ctx context.Context) (*client.Lock, error) {
	resumed := make(chan os.Signal, 1)
	signal.Notify(resumed, syscall.SIGCONT)
	defer signal.Stop(resumed)
	for {
		l, err := g.acquire(ctx)
		if err == nil || ctx.Err() != nil || fault.CodeOf(err) == fault.Locked || len(resumed) == 0 {
			return l, err
		}
		<-resumed
	}
}

// start starts the command in the caller's job, and takes the guard out of that job.
func (g *guard) start(l *client.Lock) (*family, error) {
	if err := adoptOrphans(); err != nil {
		return nil, err
	}
	signal.Notify(make(chan os.Signal, 1), syscall.SIGTSTP, syscall.SIGTTIN, syscall.SIGTTOU) // the command may raise one at once
	cmd := g.command(l)
	cmd.SysProcAttr = diesWithParent()
	err := cmd.Start()
	if errors.Is(err, syscall.ENOEXEC) { // a script without #!, which execvp gives to the shell
		g.argv = slices.Concat([]string{"/bin/sh", cmd.Path}, g.argv[1:])
		cmd = g.command(l)
		cmd.SysProcAttr = diesWithParent()
		err = cmd.Start()
	}
	if err != nil {
		return nil, fmt.Errorf("start the command: %w", err)
	}
	_, _ = syscall.Setsid() // it fails only for the leader of a job, which is the front
	f := follow(cmd.Process.Pid)
	for len(g.signals) > 0 { // these may have reached the job before the command was in it
		f.signal(numberOf(<-g.signals))
	}
	closeInherited()
	return f, nil
}

// watch returns the command's exit code once all of its processes have ended. complete is false if the lock has
// ended before them.
func (g *guard) watch(held context.Context, f *family) (code int, complete bool) {
	var outlived, killing <-chan time.Time
	for orders, exited := g.orders, f.exited; ; {
		select {
		case s, open := <-orders:
			switch {
			case !open:
				orders = nil
				killing = time.Tick(killInterval)
			case s == leaving:
				orders = nil
				discard(syscall.Stderr)
			default:
				f.signal(s)
			}
		case <-killing:
			signalAll(f.members(), syscall.SIGKILL)
		case <-exited:
			exited = nil
			outlived = time.After(lingering)
		case <-outlived:
			if left := describe(f.members()); left != "" {
				g.tell(report{Code: f.code, Left: left})
			}
		case <-f.gone:
			return f.code, true
		case <-held.Done():
			return 0, false
		}
	}
}

// closeInherited closes the caller's descriptors except stderr, so that the guard keeps no pipe open.
func closeInherited() {
	discard(syscall.Stdin)
	discard(syscall.Stdout)
	entries, _ := os.ReadDir("/dev/fd") // without it they stay open
	for _, entry := range entries {
		descriptor, err := strconv.ParseUint(entry.Name(), 10, 31)
		if err != nil || int(descriptor) <= syscall.Stderr {
			continue
		}
		if flags, err := unix.FcntlInt(uintptr(descriptor), unix.F_GETFD, 0); err == nil && flags&unix.FD_CLOEXEC == 0 { // Go sets that flag on its own
			_ = syscall.Close(int(descriptor)) // nothing was written
		}
	}
}

// discard points a descriptor at /dev/null, if it can.
func discard(descriptor int) {
	null, err := syscall.Open(os.DevNull, syscall.O_RDWR|syscall.O_CLOEXEC, 0)
	if err != nil {
		return
	}
	_ = unix.Dup2(null, descriptor) // it stays open otherwise
	_ = syscall.Close(null)         // nothing was written
}
