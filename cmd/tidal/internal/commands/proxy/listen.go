package proxy

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"net"
	"net/netip"
	"os"
	"strings"
	"syscall"

	"tidal/node/kit/fault"
)

// address is a place that only the programs of this machine can reach.
type address struct{ network, name string }

func parseAddress(text string) (address, error) {
	if path, unix := strings.CutPrefix(text, "unix:"); unix && strings.TrimPrefix(path, "//") != "" && !isAbstract(path) {
		return address{"unix", strings.TrimPrefix(path, "//")}, nil
	}
	name := strings.TrimSuffix(strings.TrimPrefix(text, "http://"), "/")
	if port, local := strings.CutPrefix(name, "localhost:"); local {
		name = "127.0.0.1:" + port
	}
	at, err := netip.ParseAddrPort(name)
	if err != nil || !at.Addr().Unmap().IsLoopback() {
		return address{}, fault.WithHint(fault.Usagef("proxy: --listen %q is neither a loopback address with a port nor a Unix socket", text),
			"the proxy serves only this machine, so run one beside each application, at 127.0.0.1:2379 or unix:/run/tidal/proxy.sock")
	}
	return address{"tcp", name}, nil
}

// isAbstract reports whether a socket would have no file, and so no permissions.
func isAbstract(path string) bool { return strings.HasPrefix(strings.TrimPrefix(path, "//"), "@") }

// listen opens the address. socketMode is the mode of a Unix socket.
func (a address) listen(ctx context.Context, socketMode fs.FileMode) (net.Listener, error) {
	if a.network == "unix" {
		removeDeadSocket(ctx, a.name)
	}
	l, err := new(net.ListenConfig).Listen(ctx, a.network, a.name)
	if errors.Is(err, syscall.EADDRINUSE) {
		return nil, fault.WithHint(err, "stop the program that has it, or choose another with --listen")
	}
	if err != nil || a.network != "unix" {
		return l, err
	}
	if err = os.Chmod(a.name, socketMode); err != nil {
		return nil, errors.Join(fmt.Errorf("protect the socket: %w", err), l.Close())
	}
	return l, nil
}

// removeDeadSocket removes the socket that a killed proxy has left.
func removeDeadSocket(ctx context.Context, path string) {
	if info, err := os.Lstat(path); err != nil || info.Mode().Type() != fs.ModeSocket {
		return
	}
	conn, err := new(net.Dialer).DialContext(ctx, "unix", path)
	if err == nil {
		_ = conn.Close() // nothing was sent
	} else if errors.Is(err, syscall.ECONNREFUSED) {
		_ = os.Remove(path) // or else the listener reports it
	}
}
