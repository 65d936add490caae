package harness_test

import (
	"errors"
	"net"
	"os/exec"
	"path/filepath"
	"sync"
	"syscall"
	"testing"
	"time"

	"tidal/cmd/tidal/e2e/harness"
)

func TestReservedPortsStayFreeWhileProcessesAreForked(t *testing.T) {
	var forks sync.WaitGroup
	t.Cleanup(forks.Wait)
	for range 4 {
		forks.Go(func() {
			for t.Context().Err() == nil {
				_ = exec.Command("true").Run()
			}
		})
	}
	for range 800 {
		addresses, err := harness.ReservePorts(1, t.Cleanup)
		if err != nil {
			t.Fatal(err)
		}
		l, err := net.Listen("tcp", addresses[0])
		if err != nil {
			t.Fatal(err)
		}
		_ = l.Close()
	}
}

func TestStopKillsAProcessThatIgnoresItsSignalAndFails(t *testing.T) {
	log := filepath.Join(t.TempDir(), "log")
	p, err := harness.Start(exec.Command("sh", "-c", `trap "" TERM; echo first; echo ready >&2; exec sleep 600`), log)
	if err != nil {
		t.Fatal(err)
	}
	defer p.Kill()
	err = harness.Poll(t.Context(), time.Minute, time.Millisecond, func() error {
		if last := harness.Tail(log, 1); last != "ready" {
			return errors.New(last)
		}
		return nil
	})
	if err != nil {
		t.Fatal(err)
	}
	if err = p.Stop(syscall.SIGTERM, 50*time.Millisecond); err == nil || p.Running() {
		t.Fatalf("Stop returned %v, and the process runs: %t", err, p.Running())
	}
	if signal := p.State().Sys().(syscall.WaitStatus).Signal(); signal != syscall.SIGKILL {
		t.Errorf("it ended by %v", signal)
	}
}
