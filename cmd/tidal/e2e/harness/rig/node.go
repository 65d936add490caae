package rig

import (
	"fmt"
	"net"
	"os"
	"os/exec"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"tidal/cmd/tidal/e2e/harness"
)

// Node is one `tidal serve` that a test can start and stop repeatedly on one data directory.
type Node struct {
	ID      string
	Name    string // its host name, with the option Named
	zone    string
	Listen  string // where clients dial; the proxy dials it too
	Config  string // file
	Program string // file; "": the binary under test
	LogFile string
	Proxy   *Proxy   // peers dial it
	Member  *Proxy   // the member list names it; the same as proxy but in tests that tell them apart
	Enter   []string // command prefix, such as one that enters the node's namespace

	Process *harness.Process // the last one; nil before the first start
	Took    time.Duration    // duration of the last stop
}

// Address returns the node's port, with its name if it has one.
func (n *Node) Address() string {
	if n.Name == "" {
		return n.Listen
	}
	return net.JoinHostPort(n.Name, nodePort)
}

// reached returns the address that peers dial: its own port if there is no proxy.
func (n *Node) reached(p *Proxy) string {
	if p == nil {
		return n.Address()
	}
	return p.Addr()
}

// Start runs the node's process with the fault hooks given.
func (n *Node) Start(t *testing.T, faults string) {
	t.Helper()
	program := n.Program
	if program == "" {
		program = Binary(t)
	}
	line := append(slices.Clone(n.Enter), program, "serve", "--config", n.Config)
	cmd := exec.Command(line[0], line[1:]...)
	cmd.Env = append(harness.Environment(), "TIDAL_FAULTS="+faults)
	process, err := harness.Start(cmd, n.LogFile)
	if err != nil {
		t.Fatalf("%s: start: %v", n.ID, err)
	}
	n.Process = process
}

// Running reports whether the node has a process.
func (n *Node) Running() bool { return n.Process.Running() }

// Signal sends a signal and waits for nothing.
func (n *Node) Signal(sig syscall.Signal) error {
	if err := n.Process.Signal(sig); err != nil {
		return fmt.Errorf("%s: %v: %w", n.ID, sig, err)
	}
	return nil
}

// Stop ends the process gracefully; an error unless it exits 0 within patience.
func (n *Node) Stop(patience time.Duration) error {
	began := time.Now()
	if err := n.Process.Stop(syscall.SIGTERM, patience); err != nil {
		return fmt.Errorf("%s: %w", n.ID, err)
	}
	n.Took = time.Since(began)
	if state := n.Process.State(); !state.Success() {
		return fmt.Errorf("%s: %s after SIGTERM, want exit status 0", n.ID, state)
	}
	return nil
}

// Kill sends SIGKILL if the node runs, and waits for the exit.
func (n *Node) Kill() { n.Process.Kill() }

// Tail returns the end of the node's log.
func (n *Node) Tail(lines int) string { return harness.Tail(n.LogFile, lines) }

// FreePorts reserves n loopback addresses until the test ends.
func FreePorts(t *testing.T, n int) []string {
	t.Helper()
	addresses, err := harness.ReservePorts(n, t.Cleanup)
	if err != nil {
		t.Fatal(err)
	}
	return addresses
}

// ProcessorTimeOf returns a process's CPU time so far.
func ProcessorTimeOf(t *testing.T, pid int) time.Duration {
	t.Helper()
	if _, err := os.Stat("/proc/self/schedstat"); err != nil {
		t.Skipf("needs a kernel that counts what processes take of the processors: %v", err)
	}
	used, err := harness.ProcessorTime(pid)
	if err != nil {
		t.Fatal(err)
	}
	return used
}

// ResidentBytes is the memory of a process that is not swapped out.
func ResidentBytes(t *testing.T, pid int) int {
	t.Helper()
	size, err := harness.Memory(pid, harness.Resident)
	if err != nil {
		t.Fatal(err)
	}
	return size
}

// QuickReturn is for tests that wait until tables are at their places. After a stall of the machine, a table
// would otherwise stay away for a minute.
const QuickReturn = "return-after=2s"

// Ends starts a process that must exit at once with a code and a message.
func Ends(t *testing.T, n *Node, code int, says string) {
	t.Helper()
	n.Start(t, "")
	select {
	case <-n.Process.Exited():
	case <-time.After(Patience):
		t.Fatalf("%s still runs: want %q", n.ID, says)
	}
	if got := n.Process.State().ExitCode(); got != code || !strings.Contains(n.Tail(5), says) {
		t.Errorf("exit %d, want %d and %q:\n%s", got, code, says, n.Tail(5))
	}
}
