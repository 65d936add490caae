package commands_test

import (
	"bytes"
	"os"
	"os/exec"
	"regexp"
	"slices"
	"sort"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"tidal/cmd/tidal/e2e/harness"
	"tidal/cmd/tidal/e2e/harness/rig"
)

// terminal is a pseudo-terminal for which the test acts as screen and keyboard. It answers no terminal queries.
type terminal struct {
	t      *testing.T
	master *os.File
	slave  *os.File
	cmd    *exec.Cmd
	before unix.Termios
	mu     sync.Mutex
	shown  bytes.Buffer
	marks  []mark
}

// mark is a point in the terminal's output, with its time.
type mark struct {
	at  time.Time
	end int
}

// openTerminal runs a command line on a new terminal.
func openTerminal(t *testing.T, env []string, args ...string) *terminal {
	t.Helper()
	x := newTerminal(t)
	x.run(env, nil, args...)
	return x
}

// newTerminal returns a terminal of 120 by 40.
func newTerminal(t *testing.T) *terminal {
	t.Helper()
	master, err := os.OpenFile("/dev/ptmx", os.O_RDWR|syscall.O_NOCTTY, 0)
	if err != nil {
		t.Skipf("there are no terminals here: %v", err)
	}
	fd := int(master.Fd())
	n, err := unix.IoctlGetInt(fd, unix.TIOCGPTN)
	if err == nil {
		err = unix.IoctlSetPointerInt(fd, unix.TIOCSPTLCK, 0)
	}
	if err == nil {
		err = unix.IoctlSetWinsize(fd, unix.TIOCSWINSZ, &unix.Winsize{Col: 120, Row: 40})
	}
	if err != nil {
		t.Skipf("terminals cannot be set up here: %v", err)
	}
	slave, err := os.OpenFile("/dev/pts/"+strconv.Itoa(n), os.O_RDWR|syscall.O_NOCTTY, 0)
	if err != nil {
		t.Skipf("terminals cannot be opened here: %v", err)
	}
	x := &terminal{t: t, master: master, slave: slave, before: termios(t, slave)}
	t.Cleanup(func() {
		_ = x.slave.Close()
		_ = x.master.Close()
	})
	return x
}

// run starts a command line on the terminal, with more open files.
func (x *terminal) run(env []string, files []*os.File, args ...string) {
	x.t.Helper()
	x.cmd = exec.Command(args[0], args[1:]...)
	x.cmd.ExtraFiles = files
	// With CI set, the terminal would not be detected.
	noCI := slices.DeleteFunc(harness.Environment(), func(kv string) bool { return strings.HasPrefix(kv, "CI=") })
	x.cmd.Env = append(append(noCI, "TERM=xterm-256color", "LANG=C.UTF-8"), env...)
	x.cmd.Stdin, x.cmd.Stdout, x.cmd.Stderr = x.slave, x.slave, x.slave
	x.cmd.SysProcAttr = harness.DieWithParent()
	x.cmd.SysProcAttr.Setsid, x.cmd.SysProcAttr.Setctty = true, true
	if err := x.cmd.Start(); err != nil {
		x.t.Fatal(err)
	}
	x.t.Cleanup(func() { _ = x.cmd.Process.Kill() })
	go func() { // ends when the terminal is closed
		b := make([]byte, 64<<10)
		for {
			n, err := x.master.Read(b)
			x.mu.Lock()
			x.shown.Write(b[:n])
			x.marks = append(x.marks, mark{time.Now(), x.shown.Len()})
			x.mu.Unlock()
			if err != nil {
				return
			}
		}
	}()
}

func termios(t *testing.T, f *os.File) unix.Termios {
	t.Helper()
	s, err := unix.IoctlGetTermios(int(f.Fd()), unix.TCGETS)
	if err != nil {
		t.Fatal(err)
	}
	return *s
}

var escapes = regexp.MustCompile(`\x1b\[[0-9;?]*[a-zA-Z]|\x1b[()][A-Z0-9]|\x1b[=>]`)

// text returns the terminal's output from an offset on, without escape sequences.
func (x *terminal) text(since int) string {
	x.mu.Lock()
	defer x.mu.Unlock()
	return escapes.ReplaceAllString(string(x.shown.Bytes()[since:]), "")
}

func (x *terminal) written() int {
	x.mu.Lock()
	defer x.mu.Unlock()
	return x.shown.Len()
}

// seenAt returns the time at which a text appeared on the screen.
func (x *terminal) seenAt(since int, what string) time.Time {
	x.t.Helper()
	x.mu.Lock()
	defer x.mu.Unlock()
	i := sort.Search(len(x.marks), func(i int) bool {
		end := max(x.marks[i].end, since)
		return strings.Contains(escapes.ReplaceAllString(string(x.shown.Bytes()[since:end]), ""), what)
	})
	if i == len(x.marks) {
		x.t.Fatalf("%q is not on the screen", what)
	}
	return x.marks[i].at
}

func (x *terminal) keys(text string) {
	x.t.Helper()
	if _, err := x.master.WriteString(text); err != nil {
		x.t.Fatal(err)
	}
}

// sees waits for a text on the screen, and returns the time that took.
func (x *terminal) sees(since int, what string) time.Duration {
	x.t.Helper()
	begun := time.Now()
	x.seesOneOf(since, what)
	return time.Since(begun)
}

// seesOneOf waits until the screen has one of some texts, and returns the first of those that it has.
func (x *terminal) seesOneOf(since int, wanted ...string) string {
	x.t.Helper()
	for begun := time.Now(); ; rig.Pause(20 * time.Millisecond) {
		text := x.text(since)
		for _, what := range wanted {
			if strings.Contains(text, what) {
				return what
			}
		}
		if time.Since(begun) > rig.Patience {
			x.t.Fatalf("%q is not on the screen within %v:\n%s", wanted, rig.Patience, text[max(0, len(text)-4000):])
		}
	}
}
