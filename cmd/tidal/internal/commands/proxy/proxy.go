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
	"time"

	"github.com/urfave/cli/v2"

	"tidal/cmd/tidal/internal/console"
	"tidal/node/kit/duration"
	"tidal/node/kit/fault"
	"tidal/node/proxy"
)

const leastProgress = 100 * time.Millisecond

type app struct{ console.App }

// Command returns `tidal proxy`.
func Command(base console.App) *cli.Command {
	a := &app{base}
	return &cli.Command{
		Name:      "proxy",
		Usage:     "serve etcd's API and the rows on this machine, without TLS and without interruptions",
		UsageText: "tidal proxy [--listen ADDRESS] --dir DIR [--endpoint URL] [--allow-user USER]",
		Description: "Run it beside an application whose library knows one endpoint, never resumes a watch, or has no TLS. It follows the\n" +
			"members, keeps watches and leases through any restart or crash, and applies each write once. It renews a certificate\n" +
			"that `tidal certs enrol` has put into DIR, and reads other files again when they change.\n\n" +
			"Its clients have the rights of that certificate. So it serves only the programs of its own user, and of those named with\n" +
			"--allow-user. A sidecar, whose loopback address only its pod reaches, takes --allow-user '*'.",
		Flags: []cli.Flag{
			&cli.StringFlag{Name: "listen", Usage: "loopback `ADDRESS`, as HOST:PORT, or unix:PATH", Value: "127.0.0.1:2379"},
			&cli.StringSliceFlag{Name: "allow-user", Usage: "also serve `USER`, a name or a numeric id (may be repeated), or '*' for every user"},
			console.FolderFlag(),
			&cli.StringSliceFlag{Name: "endpoint", Usage: "`URL` of a node (may be repeated)", DefaultText: "those that an enrolled DIR knows"},
			&cli.StringFlag{Name: "etcd-progress-interval", Usage: "`DURATION` between the progress notifications that an etcd watch asks for", Value: "5s"},
			console.LogFormatFlag(),
			console.LogLevelFlag(),
		},
		Action: a.run,
	}
}

func (a *app) run(c *cli.Context) error {
	if _, err := console.Args(c); err != nil {
		return err
	}
	log, err := a.Logger(c)
	if err != nil {
		return err
	}
	listenAt, err := parseAddress(c.String("listen"))
	if err != nil {
		return err
	}
	users, err := parseUsers(c.StringSlice("allow-user"))
	if err != nil {
		return err
	}
	progress, err := duration.Parse(c.String("etcd-progress-interval"))
	if err != nil || progress < leastProgress {
		return fault.WithHint(fault.Usagef("proxy: --etcd-progress-interval is %q: want at least %v", c.String("etcd-progress-interval"), leastProgress), duration.Units)
	}
	cluster, err := a.FolderOptions(c, log)
	if err != nil {
		return err
	}
	l, err := users.listen(c.Context, listenAt, log)
	if err != nil {
		return fault.WithCode(fault.Config, err)
	}
	defer a.LimitHeap(c.Context, log)()
	a.NotifySystemd(c.Context, "READY=1\nSTATUS=connecting to the cluster") // the boot must not wait for a cluster
	ready := func() { a.NotifySystemd(c.Context, "STATUS=serving") }
	return fault.WithCode(fault.Config, proxy.Run(c.Context, proxy.Options{Listener: l, Cluster: cluster, Progress: progress, Ready: ready, Log: log}))
}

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
