package socket_test

import (
	"net"
	"testing"

	"golang.org/x/sys/unix"

	"tidal/node/internal/sys/socket"
)

type wrapped struct{ net.Conn }

func (w wrapped) Unwrap() net.Conn { return w.Conn }

func TestLimitOfUnsentBytesReachesAWrappedSocket(t *testing.T) {
	near, _ := pair(t)
	socket.LimitUnsent(wrapped{socket.Direct(near)}, 4096)
	file, err := near.File()
	if err != nil {
		t.Fatal(err)
	}
	defer file.Close()
	if got, err := unix.GetsockoptInt(int(file.Fd()), unix.IPPROTO_TCP, unix.TCP_NOTSENT_LOWAT); got != 4096 {
		t.Errorf("the limit is %d: %v", got, err)
	}
}
