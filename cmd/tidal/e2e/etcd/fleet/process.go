package fleet

import (
	"context"
	"fmt"
	"math/rand/v2"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"syscall"
	"testing"
	"time"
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

// Await calls try until it succeeds. Each attempt has 5 s.
func Await(t *testing.T, what string, try func(context.Context) error) {
	t.Helper()
	for deadline := time.Now().Add(patience); ; <-time.After(200 * time.Millisecond) {
		ctx, cancel := context.WithTimeout(t.Context(), 5*time.Second)
		err := try(ctx)
		cancel()
		if err == nil {
			return
		}
		if time.Now().After(deadline) {
			t.Fatalf("waiting for %s: %v", what, err)
		}
	}
}

func variable(t *testing.T, name string) string {
	t.Helper()
	value := os.Getenv(name)
	if value == "" {
		t.Fatalf("%s is not set: run make etcd", name)
	}
	return value
}

// Tool returns the path of a program of another project.
func Tool(t *testing.T, name string) string {
	t.Helper()
	return filepath.Join(variable(t, "TIDAL_INTEROP"), name)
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

// Address reserves a loopback address until the test ends. Its port lies below those of outgoing connections, so it
// stays free during a restart. As in tidal's other tests, the reservation is the UDP port of the same number.
func Address(t *testing.T) string {
	t.Helper()
	for range 1000 {
		address := fmt.Sprint("127.0.0.1:", 15_000+rand.IntN(5_000))
		reservation, err := net.ListenPacket("udp", address)
		if err != nil {
			continue
		}
		t.Cleanup(func() { _ = reservation.Close() })
		if l, err := net.Listen("tcp", address); err == nil && l.Close() == nil {
			return address
		}
	}
	t.Fatal("no free port on 127.0.0.1")
	return ""
}

// Process is a server that can be stopped and started again.
type Process struct {
	Log  string              // path of its output
	Args []string            // the program and its arguments
	User *syscall.Credential // nil: that of the test

	t      *testing.T
	cmd    *exec.Cmd
	exited chan struct{}
}

// NewProcess returns a process that is not started. It is killed when the test ends.
func NewProcess(t *testing.T, dir, name string, args ...string) *Process {
	t.Helper()
	p := &Process{t: t, Log: filepath.Join(dir, name+".log"), Args: args}
	t.Cleanup(func() {
		if p.cmd != nil {
			p.Stop(syscall.SIGKILL)
		}
	})
	return p
}

// Start starts the process.
func (p *Process) Start() {
	p.t.Helper()
	log, err := os.OpenFile(p.Log, os.O_APPEND|os.O_CREATE|os.O_WRONLY, 0o600)
	Must(p.t, err)
	defer log.Close()
	cmd, exited := exec.Command(p.Args[0], p.Args[1:]...), make(chan struct{})
	cmd.Dir, cmd.Stdout, cmd.Stderr = filepath.Dir(p.Log), log, log
	cmd.SysProcAttr = &syscall.SysProcAttr{Credential: p.User}
	Must(p.t, cmd.Start())
	p.cmd, p.exited = cmd, exited
	go func() {
		defer close(exited)
		_ = cmd.Wait() // the tests judge by what clients see
	}()
}

// Await is the function Await, and fails at once if the process exits.
func (p *Process) Await(what string, try func(context.Context) error) {
	p.t.Helper()
	Await(p.t, what, func(ctx context.Context) error {
		select {
		case <-p.exited:
			p.t.Fatalf("waiting for %s: the process has exited; see %s", what, p.Log)
		default:
		}
		return try(ctx)
	})
}

// Stop sends a signal, and waits for the exit.
func (p *Process) Stop(signal syscall.Signal) {
	p.t.Helper()
	_ = p.cmd.Process.Signal(signal) // it may have exited
	p.AwaitExit()
}

// AwaitExit waits until the process has exited.
func (p *Process) AwaitExit() {
	p.t.Helper()
	select {
	case <-p.exited:
	case <-time.After(patience):
		p.t.Fatalf("%s does not exit", p.Args[0])
	}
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
