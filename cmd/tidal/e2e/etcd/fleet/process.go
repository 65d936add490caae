package fleet

import (
	"context"
	"os"
	"os/exec"
	"path/filepath"
	"sync"
	"syscall"
	"testing"
	"time"

	"tidal/cmd/tidal/e2e/harness"
)

// patience is the time limit for a process to become ready or to exit.
const patience = 3 * time.Minute

// Must fails the test on an error.
func Must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// Binary returns the path of the tidal under test, which has no fault hooks.
func Binary(t *testing.T) string {
	t.Helper()
	path, err := build()
	Must(t, err)
	return path
}

var build = sync.OnceValues(func() (string, error) { return harness.Build("plain") })

// Tool returns the path of a program of another project, and installs it if it is missing.
func Tool(t *testing.T, name string) string {
	t.Helper()
	path, err := harness.Install(t.Context(), name)
	if err != nil {
		t.Skipf("needs %s: %v", name, err)
	}
	return path
}

// Folder returns a new folder, which is removed unless the test fails.
func Folder(t *testing.T) string {
	t.Helper()
	dir, err := os.MkdirTemp("", "tidal-etcdtest-") //nolint:usetesting // it outlives a failed test
	Must(t, err)
	t.Cleanup(func() {
		if t.Failed() {
			t.Logf("the logs are in %s", dir)
		} else if err := os.RemoveAll(dir); err != nil {
			t.Error(err)
		}
	})
	return dir
}

// Run runs a command to its end and returns its output. It fails the test if the command fails.
func Run(t *testing.T, args ...string) string {
	t.Helper()
	out, err := exec.CommandContext(t.Context(), args[0], args[1:]...).CombinedOutput()
	if err != nil {
		t.Fatalf("%q: %v\n%s", args, err, out)
	}
	return string(out)
}

// Await calls try until it succeeds. Each attempt has 5 s.
func Await(t *testing.T, what string, try func(context.Context) error) {
	t.Helper()
	err := harness.Poll(t.Context(), patience, 200*time.Millisecond, func() error {
		ctx, cancel := context.WithTimeout(t.Context(), 5*time.Second)
		defer cancel()
		return try(ctx)
	})
	if err != nil {
		t.Fatalf("waiting for %s: %v", what, err)
	}
}

// Address reserves a loopback address until the test ends.
func Address(t *testing.T) string {
	t.Helper()
	addresses, err := harness.ReservePorts(1, t.Cleanup)
	Must(t, err)
	return addresses[0]
}

// Process is a server that can be stopped and started again.
type Process struct {
	Log  string              // path of its output
	Args []string            // the program and its arguments
	User *syscall.Credential // nil: that of the test

	t    *testing.T
	last *harness.Process
}

// NewProcess returns a process that is not started. It is killed when the test ends.
func NewProcess(t *testing.T, dir, name string, args ...string) *Process {
	t.Helper()
	p := &Process{t: t, Log: filepath.Join(dir, name+".log"), Args: args}
	t.Cleanup(func() { p.last.Kill() })
	return p
}

// Start starts the process.
func (p *Process) Start() {
	p.t.Helper()
	cmd := exec.Command(p.Args[0], p.Args[1:]...)
	cmd.Dir, cmd.Env, cmd.SysProcAttr = filepath.Dir(p.Log), harness.Environment(), harness.DieWithParent()
	cmd.SysProcAttr.Credential = p.User
	started, err := harness.Start(cmd, p.Log)
	Must(p.t, err)
	p.last = started
}

// Await is the function Await, and fails at once if the process exits.
func (p *Process) Await(what string, try func(context.Context) error) {
	p.t.Helper()
	Await(p.t, what, func(ctx context.Context) error {
		if !p.last.Running() {
			p.t.Fatalf("waiting for %s: the process has exited; see %s", what, p.Log)
		}
		return try(ctx)
	})
}

// Stop sends a signal, and waits for the exit.
func (p *Process) Stop(signal syscall.Signal) {
	p.t.Helper()
	Must(p.t, p.last.Stop(signal, patience))
}

// AwaitExit waits until the process has exited.
func (p *Process) AwaitExit() {
	p.t.Helper()
	select {
	case <-p.last.Exited():
	case <-time.After(patience):
		p.t.Fatalf("%s does not exit", p.Args[0])
	}
}
