package lock

import (
	"bytes"
	"errors"
	"fmt"
	"os"
	"strconv"
	"syscall"

	"golang.org/x/sys/unix"
)

// adoptsOrphans reports whether adoptOrphans has an effect.
const adoptsOrphans = true

// adoptOrphans makes this process the parent of each descendant whose parent ends.
func adoptOrphans() error {
	if err := unix.Prctl(unix.PR_SET_CHILD_SUBREAPER, 1, 0, 0, 0); err != nil {
		return fmt.Errorf("become the reaper of the command's processes: %w", err)
	}
	return nil
}

// ownProgram returns the path of this program, which an upgrade does not replace.
func ownProgram() (string, error) {
	if pid, err := os.Readlink("/proc/self"); err != nil || pid != strconv.Itoa(os.Getpid()) {
		return "", errors.New("tidal lock needs /proc, mounted for its own processes, to follow those of the command")
	}
	return "/proc/self/exe", nil
}

// nameProcess sets the name by which ps and pkill know this process.
func nameProcess(name string) {
	_ = os.WriteFile("/proc/self/comm", []byte(name), 0) // it is "exe" otherwise
}

// diesWithParent covers a guard that is killed together with the front.
func diesWithParent() *syscall.SysProcAttr { return &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL} }

// systemSignals returns SIGPWR and the real-time signals that the C library leaves to programs.
func systemSignals() []syscall.Signal {
	const first, last = 34, 64
	signals := []syscall.Signal{syscall.SIGPWR}
	for s := syscall.Signal(first); s <= last; s++ {
		signals = append(signals, s)
	}
	return signals
}

func listProcesses() (all []process) {
	entries, _ := os.ReadDir("/proc") // ownProgram has checked it
	for _, entry := range entries {
		pid, err := strconv.Atoi(entry.Name())
		if err != nil {
			continue
		}
		stat, _ := os.ReadFile("/proc/" + entry.Name() + "/stat") // the process may have ended
		open := bytes.IndexByte(stat, '(')
		closed := bytes.LastIndexByte(stat, ')')
		if open < 0 || closed < open {
			continue
		}
		p := process{pid: pid, name: string(stat[open+1 : closed])}
		state := ""
		if _, err = fmt.Sscan(string(stat[closed+1:]), &state, &p.parent); err == nil {
			p.ended = state == "Z"
			all = append(all, p)
		}
	}
	return all
}

// awaitAll reaps the command and the orphans, until none is left.
func (f *family) awaitAll() {
	for running := true; ; {
		var status syscall.WaitStatus
		pid, err := syscall.Wait4(-1, &status, 0, nil)
		switch {
		case errors.Is(err, syscall.EINTR):
		case err != nil:
			return
		case pid == f.first && running:
			running = false
			f.exit(status)
		}
	}
}
