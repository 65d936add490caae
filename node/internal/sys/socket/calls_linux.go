//go:build !race

package socket

import (
	"unsafe"

	"golang.org/x/sys/unix"
)

// receive and send use recvfrom and sendto, which skip the checks that read and write make for files.

func receive(fd uintptr, p []byte) (int, error) { return rawCall(unix.SYS_RECVFROM, fd, p, 0) }

func send(fd uintptr, p []byte) (int, error) {
	return rawCall(unix.SYS_SENDTO, fd, p, unix.MSG_NOSIGNAL)
}

func rawCall(number, fd uintptr, p []byte, flags uintptr) (int, error) {
	n, _, errno := unix.RawSyscall6(number, fd, uintptr(unsafe.Pointer(&p[0])), uintptr(len(p)), flags, 0, 0) //nolint:gosec // p is not empty
	if errno != 0 {
		return 0, errno
	}
	return int(n), nil
}
