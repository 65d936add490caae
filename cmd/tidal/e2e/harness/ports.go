package harness

import (
	"fmt"
	"math/rand/v2"
	"net"
	"syscall"
)

// The ports lie below the ranges of tidal dev and of outgoing connections, so a server that restarts finds its port free.
const (
	firstPort = 15_000
	portCount = 5_000
)

// ReservePorts reserves n loopback addresses, and passes the end of each reservation to onEnd, such as testing.T.Cleanup.
// The reservation is the UDP port of the same number, so it also holds against the tests of other processes.
func ReservePorts(n int, onEnd func(release func())) ([]string, error) {
	const attempts = 1000
	var addresses []string
	for range attempts {
		port := firstPort + rand.IntN(portCount)
		address := fmt.Sprintf("127.0.0.1:%d", port)
		reservation, err := net.ListenPacket("udp", address)
		if err != nil {
			continue
		}
		onEnd(func() { _ = reservation.Close() })
		if bindable(port) {
			addresses = append(addresses, address)
		}
		if len(addresses) == n {
			return addresses, nil
		}
	}
	return nil, fmt.Errorf("no %d free ports on 127.0.0.1", n)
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
	if err == nil {
		// Before its first child, Go clones a process to test for pidfds, and does not take that lock. With this option,
		// the clone's copy of the socket is in no listener's way.
		err = syscall.SetsockoptInt(fd, syscall.SOL_SOCKET, syscall.SO_REUSEADDR, 1)
	}
	return syscall.Close(fd) == nil && err == nil
}
