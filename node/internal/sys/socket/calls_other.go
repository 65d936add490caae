//go:build !linux || race

package socket

import "syscall"

// Other systems have no stable raw calls. The race detector learns from syscall.Read and syscall.Write that a message is
// sent before it is received.

func receive(fd uintptr, p []byte) (int, error) { return syscall.Read(int(fd), p) }

func send(fd uintptr, p []byte) (int, error) { return syscall.Write(int(fd), p) }
