package socket

import (
	"net"
	"syscall"

	"golang.org/x/sys/unix"
)

// LimitUnsent makes writes to a TCP connection wait while so many bytes are not on their way yet. By default Linux buffers
// 4 MiB, and wakes a writer only when a third of them has left. Other connections stay as they are.
func LimitUnsent(c net.Conn, bytes int) {
	switch c := c.(type) {
	case interface{ Unwrap() net.Conn }:
		LimitUnsent(c.Unwrap(), bytes)
	case syscall.Conn:
		if raw, err := c.SyscallConn(); err == nil {
			// Both fail only if the connection is closed or is not TCP.
			_ = raw.Control(func(fd uintptr) { _ = unix.SetsockoptInt(int(fd), unix.IPPROTO_TCP, unix.TCP_NOTSENT_LOWAT, bytes) })
		}
	}
}
