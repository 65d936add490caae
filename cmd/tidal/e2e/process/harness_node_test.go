package process_test

import (
	"fmt"
	"os"
	"os/exec"
	"slices"
	"syscall"
	"testing"
	"time"

	"tidal/cmd/tidal/e2e/harness"
)

// node is one `tidal serve` that a test can start and stop repeatedly on one data directory.
type node struct {
	id      string
	zone    string
	listen  string // where clients dial; the proxy dials it too
	config  string // file
	program string // file; "": the binary under test
	logFile string
	proxy   *proxy   // peers dial it
	member  *proxy   // the member list names it; the same as proxy but in tests that tell them apart
	enter   []string // command prefix, such as one that enters the node's namespace

	process *harness.Process // the last one; nil before the first start
	took    time.Duration    // duration of the last stop
}

// reached returns the address that peers dial: its own port if there is no proxy.
func (n *node) reached(p *proxy) string {
	if p == nil {
		return n.listen
	}
	return p.addr()
}

// start runs the node's process with the fault hooks given.
func (n *node) start(t *testing.T, faults string) {
	t.Helper()
	program := n.program
	if program == "" {
		program = binary(t)
	}
	line := append(slices.Clone(n.enter), program, "serve", "--config", n.config)
	cmd := exec.Command(line[0], line[1:]...)
	cmd.Env = append(harness.Environment(), "TIDAL_FAULTS="+faults)
	process, err := harness.Start(cmd, n.logFile)
	if err != nil {
		t.Fatalf("%s: start: %v", n.id, err)
	}
	n.process = process
}

func (n *node) running() bool { return n.process.Running() }

// signal sends a signal and waits for nothing.
func (n *node) signal(sig syscall.Signal) error {
	if err := n.process.Signal(sig); err != nil {
		return fmt.Errorf("%s: %v: %w", n.id, sig, err)
	}
	return nil
}

// stop ends the process gracefully; an error unless it exits 0 within patience.
func (n *node) stop(patience time.Duration) error {
	began := time.Now()
	if err := n.process.Stop(syscall.SIGTERM, patience); err != nil {
		return fmt.Errorf("%s: %w", n.id, err)
	}
	n.took = time.Since(began)
	if state := n.process.State(); !state.Success() {
		return fmt.Errorf("%s: %s after SIGTERM, want exit status 0", n.id, state)
	}
	return nil
}

func (n *node) kill() { n.process.Kill() }

func (n *node) tail(lines int) string { return harness.Tail(n.logFile, lines) }

// freePorts reserves n loopback addresses until the test ends.
func freePorts(t *testing.T, n int) []string {
	t.Helper()
	addresses, err := harness.ReservePorts(n, t.Cleanup)
	if err != nil {
		t.Fatal(err)
	}
	return addresses
}

func processorTimeOf(t *testing.T, pid int) time.Duration {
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

// residentBytes is the memory of a process that is not swapped out.
func residentBytes(t *testing.T, pid int) int {
	t.Helper()
	size, err := harness.Memory(pid, harness.Resident)
	if err != nil {
		t.Fatal(err)
	}
	return size
}
