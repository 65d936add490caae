//go:build !linux

package socket

import "net"

// LimitUnsent has an effect only on Linux.
func LimitUnsent(net.Conn, int) {}
