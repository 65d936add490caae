package harness

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"time"
)

// Process is one run of a server. It is safe for concurrent use. A nil Process was never started, and so does not run.
type Process struct {
	cmd      *exec.Cmd
	exited   chan struct{}
	exitedAt time.Time
}

// Start starts a command that appends its output to a file. It dies with this process, unless cmd.SysProcAttr is set.
func Start(cmd *exec.Cmd, logFile string) (*Process, error) {
	log, err := os.OpenFile(logFile, os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o600)
	if err != nil {
		return nil, err
	}
	defer func() { _ = log.Close() }() // the child has its own descriptor
	cmd.Stdout, cmd.Stderr = log, log
	if cmd.SysProcAttr == nil {
		cmd.SysProcAttr = DieWithParent()
	}
	if err = cmd.Start(); err != nil {
		return nil, err
	}
	p := &Process{cmd: cmd, exited: make(chan struct{})}
	go func() {
		_ = cmd.Wait() // State has the outcome
		p.exitedAt = time.Now()
		close(p.exited)
	}()
	return p, nil
}

// PID returns the id of the process.
func (p *Process) PID() int { return p.cmd.Process.Pid }

// Exited returns a channel that is closed once the process has exited.
func (p *Process) Exited() <-chan struct{} { return p.exited }

// ExitedAt waits for the exit, and returns its time.
func (p *Process) ExitedAt() time.Time {
	<-p.exited
	return p.exitedAt
}

// State waits for the exit, and returns how the process has ended.
func (p *Process) State() *os.ProcessState {
	<-p.exited
	return p.cmd.ProcessState
}

// Running reports whether the process has not exited.
func (p *Process) Running() bool {
	if p == nil {
		return false
	}
	select {
	case <-p.exited:
		return false
	default:
		return true
	}
}

// Signal sends a signal, unless the process has exited.
func (p *Process) Signal(signal os.Signal) error {
	err := p.cmd.Process.Signal(signal)
	if errors.Is(err, os.ErrProcessDone) {
		return nil
	}
	return err
}

// Stop sends a signal, and waits for the exit. After patience it kills the process, and fails.
func (p *Process) Stop(signal os.Signal, patience time.Duration) error {
	if err := p.Signal(signal); err != nil {
		return err
	}
	select {
	case <-p.exited:
		return nil
	case <-time.After(patience):
		p.Kill()
		return fmt.Errorf("%s still ran %v after the signal %q, and was killed", filepath.Base(p.cmd.Path), patience, signal)
	}
}

// Kill ends the process if it runs, and waits for the exit.
func (p *Process) Kill() {
	if p.Running() {
		_ = p.cmd.Process.Kill() // it may have exited meanwhile
		<-p.exited
	}
}

// Output runs a program to its end, and returns its stdout. The error has the end of its stderr.
func Output(ctx context.Context, program string, args ...string) (string, error) {
	const errorLines = 20
	var stderr bytes.Buffer
	cmd := exec.CommandContext(ctx, program, args...)
	cmd.Env, cmd.Stderr, cmd.SysProcAttr = Environment(), &stderr, DieWithParent()
	out, err := cmd.Output()
	if err != nil {
		err = fmt.Errorf("%q: %w\n%s", cmd.Args, err, LastLines(stderr.String(), errorLines))
	}
	return string(out), err
}

// Environment returns this process's environment without tidal's variables and GOGC. It turns off the delay for a load
// balancer, because there is none. Older releases ignore that setting.
func Environment() []string {
	env := []string{"TIDAL_NODE_DRAIN_DELAY=0s"}
	for _, variable := range os.Environ() {
		if !strings.HasPrefix(variable, "TIDAL_") && !strings.HasPrefix(variable, "GOGC=") {
			env = append(env, variable)
		}
	}
	return env
}

// Tail returns the last lines of a log file, or why it cannot be read.
func Tail(logFile string, lines int) string {
	text, err := os.ReadFile(logFile)
	if err != nil {
		return err.Error()
	}
	return LastLines(string(text), lines)
}

// LastLines returns the end of a text, without its last line break.
func LastLines(text string, count int) string {
	lines := strings.Split(strings.TrimSpace(text), "\n")
	return strings.Join(lines[max(0, len(lines)-count):], "\n")
}
