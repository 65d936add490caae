package process_test

import (
	"fmt"
	"math/rand/v2"
	"net"
	"os/exec"
	"sync"
	"syscall"
	"testing"
)

// freePorts reserves n loopback addresses until the test ends. The ports lie below the
// ranges of tidal dev and of outgoing connections, so a node that restarts finds its port free.
// The reservation is the UDP port of the same number: it also holds against other processes' tests.
func freePorts(t *testing.T, n int) []string {
	t.Helper()
	var addrs []string
	for try := 0; len(addrs) < n && try < 1000; try++ {
		port := 15_000 + rand.IntN(5_000)
		addr := fmt.Sprintf("127.0.0.1:%d", port)
		reservation, err := net.ListenPacket("udp", addr)
		if err != nil {
			continue
		}
		t.Cleanup(func() { _ = reservation.Close() })
		if bindable(port) {
			addrs = append(addrs, addr)
		}
	}
	if len(addrs) < n {
		t.Fatal("no free ports on 127.0.0.1")
	}
	return addrs
}

// bindable reports whether a TCP port is free. No process is forked meanwhile: the child would
// keep the probe's socket, and so the port, until its exec.
func bindable(port int) bool {
	syscall.ForkLock.RLock()
	defer syscall.ForkLock.RUnlock()
	fd, err := syscall.Socket(syscall.AF_INET, syscall.SOCK_STREAM, 0)
	if err != nil {
		return false
	}
	err = syscall.Bind(fd, &syscall.SockaddrInet4{Port: port, Addr: [4]byte{127, 0, 0, 1}})
	return syscall.Close(fd) == nil && err == nil
}

// This test listens on fresh ports while other goroutines start processes.
func TestFreePortsStayFreeWhileForking(t *testing.T) {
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
		l, err := net.Listen("tcp", freePorts(t, 1)[0])
		if err != nil {
			t.Fatal(err)
		}
		_ = l.Close()
	}
}
