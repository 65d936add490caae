package rig

import (
	"bytes"
	"fmt"
	"os/exec"
	"strings"
	"sync"
	"testing"
	"time"

	"tidal/cmd/tidal/e2e/harness"
)

// Background is a process whose output a test reads while it runs.
type Background struct {
	Cmd   *exec.Cmd
	ended chan struct{}
	mu    sync.Mutex
	out   bytes.Buffer // stdout and stderr
}

// StartBackground starts a command that is killed when the test ends.
func StartBackground(t *testing.T, cmd *exec.Cmd) *Background {
	t.Helper()
	b := &Background{Cmd: cmd, ended: make(chan struct{})}
	cmd.Stdout, cmd.Stderr, cmd.SysProcAttr, cmd.WaitDelay = b, b, harness.DieWithParent(), time.Second
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	go func() {
		defer close(b.ended)
		_ = cmd.Wait()
	}()
	t.Cleanup(func() {
		_ = cmd.Process.Kill()
		<-b.ended
	})
	return b
}

func (b *Background) Write(p []byte) (int, error) {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.out.Write(p)
}

// Output returns the output so far.
func (b *Background) Output() string {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.out.String()
}

// Prints waits for a text in the output.
func (b *Background) Prints(t *testing.T, want string) {
	t.Helper()
	Eventually(t, Patience, func() error {
		if out := b.Output(); !strings.Contains(out, want) {
			return fmt.Errorf("%v has not printed %q:\n%s", b.Cmd.Args, want, out)
		}
		return nil
	})
}

// Exits waits for the end of the process, and demands an exit code.
func (b *Background) Exits(t *testing.T, code int) {
	t.Helper()
	select {
	case <-b.ended:
	case <-time.After(Patience):
		t.Fatalf("%v still runs:\n%s", b.Cmd.Args, b.Output())
	}
	if got := b.Cmd.ProcessState.ExitCode(); got != code {
		t.Fatalf("%v: exit %d, want %d\n%s", b.Cmd.Args, got, code, b.Output())
	}
}

// LockCommand returns tidal lock with flags, for a line of shell.
func (c *Cluster) LockCommand(t *testing.T, flags, line string) *exec.Cmd {
	t.Helper()
	return c.Command(t, append(c.AsAdmin(strings.Fields("lock app "+flags)...), "--", "sh", "-c", line)...)
}
