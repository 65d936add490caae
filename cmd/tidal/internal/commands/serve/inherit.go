package serve

import (
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync/atomic"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"tidal/node"
	"tidal/node/binaries"
)

// A node can inherit descriptors in two ways. After a restart in place, the variable inheritEnv
// names the descriptors of the listener and of the data directory's lock, as in
// "pid=7,port=9,lock=10,systemd=false". With socket activation, systemd passes a listener as
// descriptor 3, and sets LISTEN_PID and LISTEN_FDS.
const (
	inheritEnv  = "TIDAL_INHERIT"
	systemdPID  = "LISTEN_PID"
	systemdFDs  = "LISTEN_FDS"
	systemdName = "LISTEN_FDNAMES"
	systemdPort = 3
)

// inheritance holds the descriptors that this process got from systemd, or from the node's previous
// incarnation in a restart in place. Because the listener stays open across the restart, clients
// wait in its backlog instead of being refused. The method listen hands the listener to the node at
// most once. An inheritance is not safe for concurrent use.
type inheritance struct {
	port    net.Listener // nil if no listener was passed
	lock    *os.File     // the lock of the data directory, or nil
	systemd bool         // whether the listener came from systemd
}

// inherit opens the descriptors that the environment names.
func inherit(env func(string) (string, bool)) (inheritance, error) {
	own := strconv.Itoa(os.Getpid())
	if text, ok := env(inheritEnv); ok {
		given := map[string]string{}
		for word := range strings.SplitSeq(text, ",") {
			k, v, _ := strings.Cut(word, "=")
			given[k] = v
		}
		if given["pid"] != own {
			return inheritance{}, nil // the variable was meant for the parent
		}
		port, err1 := inheritedListener(given["port"])
		lock, err2 := inheritedFile(given["lock"])
		if err := errors.Join(err1, err2); err != nil {
			return inheritance{}, fmt.Errorf("%s=%s: %w", inheritEnv, text, err)
		}
		return inheritance{port: port, lock: lock, systemd: given["systemd"] == "true"}, nil
	}
	if pid, _ := env(systemdPID); pid != own {
		return inheritance{}, nil
	}
	switch fds, _ := env(systemdFDs); fds {
	case "", "0":
		return inheritance{}, nil
	case "1":
		port, err := inheritedListener(strconv.Itoa(systemdPort))
		if err != nil {
			return inheritance{}, fmt.Errorf("the socket that systemd passes: %w", err)
		}
		return inheritance{port: port, systemd: true}, nil
	default:
		return inheritance{}, fmt.Errorf("systemd passes %s sockets: a node has one port", fds)
	}
}

func inheritedFile(text string) (*os.File, error) {
	fd, err := strconv.Atoi(text)
	if err != nil || fd < systemdPort {
		return nil, fmt.Errorf("descriptor %q is invalid", text)
	}
	syscall.CloseOnExec(fd) // children must not inherit it
	return os.NewFile(uintptr(fd), "inherited"), nil
}

func inheritedListener(text string) (net.Listener, error) {
	f, err := inheritedFile(text)
	if err != nil {
		return nil, err
	}
	l, err := net.FileListener(f) // duplicates the descriptor
	if err = errors.Join(err, f.Close()); err != nil {
		return nil, fmt.Errorf("descriptor %s: %w", text, err)
	}
	return l, nil
}

// listen returns the inherited listener if that is bound to address. Otherwise it opens a new
// listener, or fails if the inherited one came from systemd.
func (i *inheritance) listen(ctx context.Context, network, address string) (net.Listener, error) {
	if l := i.port; l != nil {
		same, err := sameAddress(l.Addr(), address)
		if _, unknown := errors.AsType[*net.DNSError](err); unknown {
			return nil, err // keep the listener for the next attempt
		}
		i.port = nil
		switch {
		case err == nil && same:
			return l, nil
		case err == nil && i.systemd:
			err = fmt.Errorf("systemd passes the socket %s, and node.listen is %s: the two must match", l.Addr(), address)
		}
		// The configured address differs from that of the inherited listener.
		if err = errors.Join(err, l.Close()); err != nil {
			return nil, err
		}
	}
	return (&net.ListenConfig{}).Listen(ctx, network, address)
}

// sameAddress reports whether a socket is bound to the configured address.
func sameAddress(have net.Addr, address string) (bool, error) {
	bound, ok := have.(*net.TCPAddr)
	if !ok {
		return false, fmt.Errorf("the inherited socket %s is not a TCP socket", have)
	}
	want, err := net.ResolveTCPAddr("tcp", address)
	if err != nil {
		return false, fmt.Errorf("node.listen %s: %w", address, err)
	}
	isWildcard := func(ip net.IP) bool { return len(ip) == 0 || ip.IsUnspecified() }
	bothAreWildcards := isWildcard(bound.IP) && isWildcard(want.IP)
	sameIP := bound.IP.Equal(want.IP) || bothAreWildcards
	return sameIP && bound.Port == want.Port, nil
}

// close closes the inherited listener, unless listen has already taken it.
func (i *inheritance) close() error {
	var err error
	if i.port != nil {
		err = i.port.Close()
	}
	return err
}

// cleanEnviron returns the environment without the variables that pass descriptors.
func cleanEnviron(environ []string) []string {
	return slices.DeleteFunc(slices.Clone(environ), func(entry string) bool {
		name, _, _ := strings.Cut(entry, "=")
		return slices.Contains([]string{inheritEnv, binaries.TrialEnv, systemdPID, systemdFDs, systemdName}, name)
	})
}

// execSelf replaces this process with program, and passes on the listener and the data directory's
// lock, which are in files. The parameter systemd says whether the listener came from systemd.
// execSelf returns only if it fails.
func execSelf(program string, args, environ []string, files *node.RestartError, systemd bool) error {
	// Duplicate the descriptors, because the originals are marked close-on-exec and the duplicates
	// are not.
	port, err1 := syscall.Dup(int(files.Port.Fd()))
	lock, err2 := syscall.Dup(int(files.Lock.Fd()))
	if err := errors.Join(err1, err2); err != nil {
		return fmt.Errorf("keep the port and the lock: %w", err)
	}
	environ = append(environ, fmt.Sprintf("%s=pid=%d,port=%d,lock=%d,systemd=%t", inheritEnv, os.Getpid(), port, lock, systemd))
	if err := syscall.Exec(program, args, environ); err != nil { //nolint:gosec // this program, as it was called
		return fmt.Errorf("run %s: %w", program, err)
	}
	return nil
}

// ownProgram returns the path by which this process was started, without resolving symbolic links.
// A restart then runs the new target if a link has changed. If argv0 does not lead to the running
// executable, it returns the executable's own path.
func ownProgram(argv0 string) (string, error) {
	file, err := os.Executable()
	if err != nil {
		return "", err
	}
	called, err := exec.LookPath(argv0)
	if err != nil {
		return file, nil //nolint:nilerr // called by another name than its own
	}
	if called, err = filepath.Abs(called); err != nil {
		return "", err
	}
	a, err1 := os.Stat(called) //nolint:gosec // this program, as it was called
	b, err2 := os.Stat(file)
	if err1 != nil || err2 != nil || !os.SameFile(a, b) {
		return file, nil //nolint:nilerr // the name does not lead to this executable
	}
	return called, nil
}

// notifier returns a function that sends state changes to systemd, or nil without
// NOTIFY_SOCKET. See sd_notify(3).
func (a *app) notifier(ctx context.Context) func(node.Notice) {
	path, ok := a.Env("NOTIFY_SOCKET")
	if !ok || path == "" {
		return nil
	}
	return func(n node.Notice) {
		var state string
		switch n {
		case node.NoticeReady:
			state = "READY=1\nSTATUS=serving"
		case node.NoticeStopping:
			state = "STOPPING=1\nSTATUS=handing over, then stopping"
		case node.NoticeRestarting:
			state = reloading() + "STATUS=restarting in place"
		case node.NoticeReloading:
			state = reloading() + "STATUS=reloading the certificates"
		default:
			return
		}
		a.NotifySystemd(ctx, state)
	}
}

// reloading returns the message that tells systemd that a reload has begun. It includes a
// timestamp, because with Type=notify-reload, systemd compares that with the time at which it asked
// for the reload.
func reloading() string {
	var now unix.Timespec
	if err := unix.ClockGettime(unix.CLOCK_MONOTONIC, &now); err != nil {
		return "RELOADING=1\n"
	}
	return fmt.Sprintf("RELOADING=1\nMONOTONIC_USEC=%d\n", now.Nano()/1000)
}

// statusNotifier returns a function that sends status text to systemd, or nil without NOTIFY_SOCKET.
func (a *app) statusNotifier(ctx context.Context) func(text string) {
	path, ok := a.Env("NOTIFY_SOCKET")
	if !ok || path == "" {
		return nil
	}
	return func(text string) { a.NotifySystemd(ctx, "STATUS="+strings.ReplaceAll(text, "\n", "; ")) }
}

// watchdogNotifier returns a function that pings systemd's watchdog, or nil if the watchdog is off.
// However often the function is called, it sends at most four pings per watchdog period.
// sd_watchdog_enabled(3) recommends two.
func (a *app) watchdogNotifier(ctx context.Context) func() {
	path, _ := a.Env("NOTIFY_SOCKET")
	text, _ := a.Env("WATCHDOG_USEC")
	micros, err := strconv.ParseInt(text, 10, 64)
	pid, namesProcess := a.Env("WATCHDOG_PID")
	hasPeriod := err == nil && micros > 0
	isForOtherProcess := namesProcess && pid != strconv.Itoa(os.Getpid())
	if path == "" || !hasPeriod || isForOtherProcess {
		return nil
	}
	period := time.Duration(micros) * time.Microsecond
	var lastPing atomic.Pointer[time.Time]
	return func() {
		now := time.Now()
		last := lastPing.Load()
		isDue := last == nil || now.Sub(*last) >= period/4
		if isDue && lastPing.CompareAndSwap(last, &now) {
			a.NotifySystemd(ctx, "WATCHDOG=1")
		}
	}
}
