package proxy

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"math"
	"net"
	"net/netip"
	"syscall"

	"golang.org/x/sys/unix"
)

// checkPeersAreKnown tries peerUser on a connection of its own. Some sandboxes lack the kernel's socket diagnostics, and a
// proxy there would refuse everybody.
func checkPeersAreKnown(ctx context.Context, at address) error {
	if at.network == "unix" {
		return nil
	}
	host, _, err := net.SplitHostPort(at.name)
	if err != nil {
		return err
	}
	l, err := new(net.ListenConfig).Listen(ctx, "tcp", net.JoinHostPort(host, "0"))
	if err != nil {
		return err
	}
	defer l.Close() //nolint:errcheck // nothing was sent

	dialled, err := new(net.Dialer).DialContext(ctx, "tcp", l.Addr().String())
	if err != nil {
		return err
	}
	defer dialled.Close() //nolint:errcheck // nothing was sent

	_, err = tcpSocketUser(dialled.LocalAddr(), dialled.RemoteAddr())
	return err
}

// peerUser returns the id of the user at the other end of a connection within this machine.
func peerUser(conn net.Conn) (uint32, error) {
	if unixConn, isUnix := conn.(*net.UnixConn); isUnix {
		return unixPeerUser(unixConn)
	}
	return tcpSocketUser(conn.RemoteAddr(), conn.LocalAddr())
}

func unixPeerUser(conn *net.UnixConn) (uint32, error) {
	raw, err := conn.SyscallConn()
	if err != nil {
		return 0, err
	}

	var credentials *unix.Ucred
	var optionErr error
	err = raw.Control(func(fd uintptr) {
		credentials, optionErr = unix.GetsockoptUcred(int(fd), unix.SOL_SOCKET, unix.SO_PEERCRED)
	})
	if err = errors.Join(err, optionErr); err != nil {
		return 0, err
	}
	return credentials.Uid, nil
}

// socketID is inet_diag_sockid of sock_diag(7). Ports and addresses are in network order.
type socketID struct {
	LocalPort, RemotePort       [2]byte
	LocalAddress, RemoteAddress [16]byte
	Interface                   uint32
	Cookie                      uint64
}

// socketQuery is inet_diag_req_v2, after its netlink header.
type socketQuery struct {
	Header                          unix.NlMsghdr
	Family, Protocol, Extensions, _ uint8
	States                          uint32
	ID                              socketID
}

// socketReport is inet_diag_msg.
type socketReport struct {
	Family, State, Timer, Retransmits      uint8
	ID                                     socketID
	Expires, ReadQueue, WriteQueue, UserID uint32
	Inode                                  uint32
}

// tcpSocketUser returns the owner of the socket that is bound to local and connected to remote. The kernel finds it by a
// hash, whereas /proc/net/tcp lists every socket of the machine, and may skip one that exists.
func tcpSocketUser(local, remote net.Addr) (uint32, error) {
	from, localErr := netip.ParseAddrPort(local.String())
	to, remoteErr := netip.ParseAddrPort(remote.String())
	if err := errors.Join(localErr, remoteErr); err != nil {
		return 0, err
	}

	query := socketQuery{Family: unix.AF_INET6, Protocol: unix.IPPROTO_TCP, States: math.MaxUint32}
	if from.Addr().Is4() {
		query.Family = unix.AF_INET
	}
	query.Header = unix.NlMsghdr{Len: uint32(binary.Size(query)), Type: unix.SOCK_DIAG_BY_FAMILY, Flags: unix.NLM_F_REQUEST}
	query.ID.Cookie = math.MaxUint64 // stands for any
	binary.BigEndian.PutUint16(query.ID.LocalPort[:], from.Port())
	binary.BigEndian.PutUint16(query.ID.RemotePort[:], to.Port())
	copy(query.ID.LocalAddress[:], from.Addr().AsSlice())
	copy(query.ID.RemoteAddress[:], to.Addr().AsSlice())

	report, err := askKernel(&query)
	if errors.Is(err, unix.ENOENT) {
		return 0, errPeerHasLeft
	}
	if err != nil {
		return 0, fmt.Errorf("ask the kernel for a socket's owner: %w", err)
	}

	// A closed socket has no inode, and may be reported as root's. If the socket is gone, the kernel reports a listener
	// on its port, which has no remote port.
	if report.Inode == 0 || report.ID.RemotePort != query.ID.RemotePort {
		return 0, errPeerHasLeft
	}
	return report.UserID, nil
}

// askKernel sends a query over netlink. The kernel answers before the call that sends it returns.
func askKernel(query *socketQuery) (socketReport, error) {
	var report socketReport
	request, err := binary.Append(nil, binary.NativeEndian, query)
	if err != nil {
		return report, err
	}

	fd, err := unix.Socket(unix.AF_NETLINK, unix.SOCK_DGRAM|unix.SOCK_CLOEXEC, unix.NETLINK_SOCK_DIAG)
	if err != nil {
		return report, err
	}
	defer unix.Close(fd) //nolint:errcheck // the answer has been read
	if err = unix.Sendto(fd, request, 0, &unix.SockaddrNetlink{Family: unix.AF_NETLINK}); err != nil {
		return report, err
	}

	const answerSize = 1024
	answer := make([]byte, answerSize)
	length, _, err := unix.Recvfrom(fd, answer, unix.MSG_DONTWAIT)
	if err != nil {
		return report, err
	}
	messages, err := syscall.ParseNetlinkMessage(answer[:length])
	if err != nil {
		return report, err
	}
	if len(messages) == 0 {
		return report, errors.New("the answer is empty")
	}

	if messages[0].Header.Type == unix.NLMSG_ERROR {
		var negatedErrno int32
		if _, err = binary.Decode(messages[0].Data, binary.NativeEndian, &negatedErrno); err != nil {
			return report, err
		}
		return report, unix.Errno(-negatedErrno)
	}
	_, err = binary.Decode(messages[0].Data, binary.NativeEndian, &report)
	return report, err
}
