package serve

import (
	"errors"
	"net"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"testing"

	"tidal/cmd/tidal/internal/console"
	"tidal/node"
)

// supervisor is a fake of systemd's notification socket.
type supervisor struct {
	*net.UnixConn

	path string
}

func newSupervisor(t *testing.T) *supervisor {
	t.Helper()
	path := filepath.Join(t.TempDir(), "s")
	l, err := net.ListenUnixgram("unixgram", &net.UnixAddr{Name: path, Net: "unixgram"})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = l.Close() })
	return &supervisor{l, path}
}

// hears returns the next message, "" if there is none now.
func (s *supervisor) hears(t *testing.T) string {
	t.Helper()
	raw, err := s.SyscallConn()
	if err != nil {
		t.Fatal(err)
	}
	buf, n := make([]byte, 1024), 0
	err = errors.Join(err, raw.Read(func(fd uintptr) bool {
		n, _, _ = syscall.Recvfrom(int(fd), buf, syscall.MSG_DONTWAIT)
		return true
	}))
	if err != nil {
		t.Fatal(err)
	}
	return string(buf[:max(0, n)])
}

func TestWatchdogPingsAreRateLimitedAndForThisProcess(t *testing.T) {
	s := newSupervisor(t)
	own, socket := strconv.Itoa(os.Getpid()), "NOTIFY_SOCKET="+s.path
	for _, env := range [][]string{
		{socket},
		{"WATCHDOG_USEC=60000000"},
		{socket, "WATCHDOG_USEC=0"},
		{socket, "WATCHDOG_USEC=x"},
		{socket, "WATCHDOG_USEC=60000000", "WATCHDOG_PID=1"},
	} {
		if (&app{console.App{Env: environment(env...)}}).watchdogNotifier(t.Context()) != nil {
			t.Errorf("%v: there is no watchdog of this process, and it is fed", env)
		}
	}
	for _, env := range [][]string{{socket, "WATCHDOG_USEC=3600000000"}, {socket, "WATCHDOG_USEC=3600000000", "WATCHDOG_PID=" + own}} {
		feed := (&app{console.App{Env: environment(env...), Stderr: t.Output()}}).watchdogNotifier(t.Context())
		for i, want := range []string{"WATCHDOG=1", "", ""} {
			feed()
			if got := s.hears(t); got != want {
				t.Errorf("%v: fed %d times, it hears %q; want %q", env, i+1, got, want)
			}
		}
	}
}

// A reload notification has the timestamp that systemd requires.
func TestReloadNotificationHasTimestamp(t *testing.T) {
	s := newSupervisor(t)
	a := &app{console.App{Env: environment("NOTIFY_SOCKET=" + s.path), Stderr: t.Output()}}
	last := int64(0)
	for _, n := range []node.Notice{node.NoticeRestarting, node.NoticeReloading} {
		a.notifier(t.Context())(n)
		said := s.hears(t)
		rest, ok := strings.CutPrefix(said, "RELOADING=1\nMONOTONIC_USEC=")
		number, _, _ := strings.Cut(rest, "\n")
		at, err := strconv.ParseInt(number, 10, 64)
		if !ok || err != nil || at < last || at == 0 {
			t.Errorf("notice %d: %q", n, said)
		}
		last = at
	}
	a.statusNotifier(t.Context())("waits:\nfor a port")
	if said := s.hears(t); said != "STATUS=waits:; for a port" {
		t.Errorf("a status: %q", said)
	}
}
