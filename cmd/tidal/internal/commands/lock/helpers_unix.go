//go:build unix

package lock

import (
	"fmt"
	"os"
	"os/exec"
	"os/signal"
	"slices"
	"strconv"
	"syscall"

	"github.com/urfave/cli/v2"
)

// The names of the helper processes.
const (
	guardName   = "lock-guard"
	witnessName = "lock-witness"
)

// helperVariable has a helper's name and the descriptor of its socket to the front.
const helperVariable = "TIDAL_LOCK_HELPER"

// ignoredInterrupt is true in the background of a script, where the shell ignores SIGQUIT too. The command must inherit
// both, and Go tells only of SIGINT.
var ignoredInterrupt = signal.Ignored(syscall.SIGINT) //nolint:gochecknoglobals // it must be read before main catches the signal

// IsHelper reports whether `tidal lock` has started this process.
func IsHelper(env func(string) (string, bool)) bool {
	_, set := env(helperVariable)
	return set
}

func (a *app) lock(c *cli.Context) error {
	role, set := a.Env(helperVariable)
	if !set {
		return a.front(c)
	}
	var name string
	var descriptor int
	if _, err := fmt.Sscan(role, &name, &descriptor); err != nil {
		return fmt.Errorf("%s is set, and only tidal may set it", helperVariable)
	}
	if err := os.Unsetenv(helperVariable); err != nil {
		return err
	}
	syscall.CloseOnExec(descriptor)
	nameProcess(name)
	link := os.NewFile(uintptr(descriptor), "link to the front")
	if name == witnessName {
		return testify(link)
	}
	return a.guard(c, link)
}

// startHelper starts cmd as a helper, and returns the socket to it. ExtraFiles would take the place of the caller's
// descriptors, which the command must inherit.
func startHelper(cmd *exec.Cmd, name string, args ...string) (link *os.File, err error) {
	if cmd.Path, err = ownProgram(); err != nil {
		return nil, err
	}
	ends, err := syscall.Socketpair(syscall.AF_UNIX, syscall.SOCK_STREAM, 0)
	if err != nil {
		return nil, fmt.Errorf("start %s: %w", name, err)
	}
	defer func() { _ = syscall.Close(ends[1]) }() // the helper has its own copy
	syscall.CloseOnExec(ends[0])
	link = os.NewFile(uintptr(ends[0]), "link to "+name)
	cmd.Args = append([]string{name, "lock"}, args...)
	cmd.Env = append(os.Environ(), helperVariable+"="+name+" "+strconv.Itoa(ends[1]))
	if err = cmd.Start(); err != nil {
		_ = link.Close() // nothing was written
		return nil, fmt.Errorf("start %s: %w", name, err)
	}
	return link, nil
}

// receiveSignals returns the signals that a link carries, one byte each. The channel closes with the link.
func receiveSignals(link *os.File) <-chan syscall.Signal {
	signals := make(chan syscall.Signal, signalQueue)
	go func() {
		defer close(signals)
		var number [1]byte
		for {
			if _, err := link.Read(number[:]); err != nil {
				return
			}
			signals <- syscall.Signal(number[0])
		}
	}()
	return signals
}

// sendSignal writes a signal to a link, whose other end may have gone.
func sendSignal(link *os.File, s syscall.Signal) {
	_, _ = link.Write([]byte{byte(s)})
}

// signalQueue is the number of signals that may wait for their turn.
const signalQueue = 64

// endingSignals returns the signals that ask a program to end.
func endingSignals() []syscall.Signal {
	return []syscall.Signal{syscall.SIGTERM, syscall.SIGINT, syscall.SIGHUP, syscall.SIGQUIT}
}

// catchSignals returns the signals that are meant for the command. Under nohup, SIGHUP stays ignored.
func catchSignals() chan os.Signal {
	if ignoredInterrupt {
		signal.Ignore(syscall.SIGINT, syscall.SIGQUIT)
	}
	signals := make(chan os.Signal, signalQueue)
	others := []syscall.Signal{
		syscall.SIGUSR1, syscall.SIGUSR2, syscall.SIGALRM, syscall.SIGVTALRM, syscall.SIGWINCH, syscall.SIGABRT, syscall.SIGIO, syscall.SIGXCPU,
		syscall.SIGSEGV, syscall.SIGBUS, syscall.SIGILL, syscall.SIGFPE, syscall.SIGTRAP, syscall.SIGSYS, // only if a process sends them
	}
	for _, s := range slices.Concat(endingSignals(), others, systemSignals()) {
		if !signal.Ignored(s) {
			signal.Notify(signals, s)
		}
	}
	return signals
}

func numberOf(s os.Signal) syscall.Signal {
	number, _ := s.(syscall.Signal) // on Unix they all are
	return number
}
