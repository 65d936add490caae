//go:build unix && !linux

package lock

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"time"
)

// adoptsOrphans reports whether adoptOrphans has an effect.
const adoptsOrphans = false

// scanInterval is the time within which a process escapes if its parent ends.
const scanInterval = time.Second

func adoptOrphans() error                  { return nil }
func ownProgram() (string, error)          { return os.Executable() }
func nameProcess(string)                   {}
func diesWithParent() *syscall.SysProcAttr { return nil }
func systemSignals() []syscall.Signal      { return nil }

func listProcesses() (all []process) {
	ps := exec.CommandContext(context.Background(), "/bin/ps", "-A", "-o", "pid=", "-o", "ppid=", "-o", "state=", "-o", "comm=")
	lines, _ := ps.Output() // without a list, only the command's end is seen
	for line := range strings.Lines(string(lines)) {
		var p process
		var state string
		if _, err := fmt.Sscan(line, &p.pid, &p.parent, &state, &p.name); err == nil && p.pid != ps.Process.Pid {
			p.name, p.ended = filepath.Base(p.name), strings.HasPrefix(state, "Z")
			all = append(all, p)
		}
	}
	return all
}

// awaitAll reaps the command, and scans for the other members until none is left.
func (f *family) awaitAll() {
	go func() {
		var status syscall.WaitStatus
		for {
			if _, err := syscall.Wait4(f.first, &status, 0, nil); !errors.Is(err, syscall.EINTR) {
				f.exit(status)
				return
			}
		}
	}()
	for exited := f.exited; ; {
		select {
		case <-exited:
			exited = nil
		case <-time.After(scanInterval):
		}
		if len(f.members()) == 0 && exited == nil {
			return
		}
	}
}
