package binaries

import (
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"syscall"
	"time"
)

const (
	// guardName is the name under which the guard appears in a list of processes.
	guardName = "tidal-trial-guard"
	// guardTick is the unit in which the guard measures silence. It counts ticks and reads no clock,
	// so that a machine that was suspended does not look like a node that hangs.
	guardTick = 250 * time.Millisecond
	// dumpTime is the time that a stuck process gets to print its goroutines.
	dumpTime = 2 * time.Second
)

// guard is the node's handle of a child process that runs the old binary, and that kills the node
// if its reports of progress cease. The child inherits only the pipe of those reports, so it holds
// neither the port nor the data directory, and it exits when the pipe closes.
type guard struct {
	handover handover
	pipe     *os.File
}

func startGuard(program string, environ []string, given handover) (*guard, error) {
	given.NodePID = os.Getpid()
	variable, err := given.variable()
	if err != nil {
		return nil, err
	}

	reports, pipe, err := os.Pipe()
	if err != nil {
		return nil, fmt.Errorf("start the guard of the trial: %w", err)
	}
	defer reports.Close() //nolint:errcheck // only the child reads it

	//nolint:gosec // The program is the binary of this node.
	given.GuardPID, err = syscall.ForkExec(program, []string{guardName, "serve"}, &syscall.ProcAttr{
		Env:   append(slices.Clone(environ), variable),
		Files: []uintptr{reports.Fd(), uintptr(syscall.Stdout), uintptr(syscall.Stderr)},
		Sys:   &syscall.SysProcAttr{Setpgid: true}, // the signals of a terminal are meant for the node
	})
	if err != nil {
		return nil, errors.Join(fmt.Errorf("start the guard of the trial: %w", err), pipe.Close())
	}
	return &guard{handover: given, pipe: pipe}, nil
}

func (g *guard) reportProgress() {
	_, _ = g.pipe.Write([]byte{'.'}) // it fails only if the guard is gone
}

// dismiss ends the guard, and collects its exit status so that it leaves no zombie. Until then no
// other process can get its pid.
func (g *guard) dismiss() {
	// Each of these calls fails only if the guard is gone already.
	if process, err := os.FindProcess(g.handover.GuardPID); err == nil {
		_ = process.Kill()
		_, _ = process.Wait()
	}
	_ = g.pipe.Close()
}

// IsGuard reports whether this process was started as the guard of a trial.
func IsGuard(env func(string) (string, bool)) bool {
	given, found := readHandover(env)
	return found && given.GuardPID == 0
}

// RunGuard reads the reports of the parent process, and kills it if they cease.
func RunGuard(env func(string) (string, bool), reports io.Reader) error {
	given, _ := readHandover(env)
	if !awaitSilence(reports, given.Terms.Patience) {
		return nil
	}

	verdict := fmt.Sprintf("it made no progress for %s, and was killed (a longer --stall allows a slower start)", given.Terms.Patience)
	err := os.WriteFile(filepath.Join(given.Folder, verdictFile), []byte(verdict), 0o600)
	// SIGQUIT makes a Go program print where it is stuck. It also ends the first process of a
	// container, which ignores a SIGKILL from inside.
	err = errors.Join(err, signalParent(given.NodePID, syscall.SIGQUIT))
	time.Sleep(dumpTime)
	return errors.Join(err, signalParent(given.NodePID, syscall.SIGKILL))
}

// signalParent sends a signal to a process only while that is the parent. An orphan gets another
// parent, so a process that has reused the pid is never hit.
func signalParent(pid int, signal syscall.Signal) error {
	if os.Getppid() != pid {
		return nil
	}
	return syscall.Kill(pid, signal)
}

// awaitSilence returns true once no report has arrived for the given time, counted from the first
// report on. It returns false when the reports end.
func awaitSilence(reports io.Reader, patience time.Duration) bool {
	arrived := make(chan struct{}, 1)
	go func() { // it ends with the reports, or with the process
		defer close(arrived)
		for {
			if _, err := reports.Read(make([]byte, 64)); err != nil {
				return
			}
			arrived <- struct{}{}
		}
	}()

	<-arrived
	for silence := time.Duration(0); silence < patience; {
		select {
		case _, open := <-arrived:
			if !open {
				return false
			}
			silence = 0
		case <-time.After(guardTick):
			silence += guardTick
		}
	}
	return true
}
