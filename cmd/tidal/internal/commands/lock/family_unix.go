//go:build unix

package lock

import (
	"fmt"
	"os"
	"slices"
	"strings"
	"sync"
	"syscall"
	"time"
)

// process is an entry in the system's table of processes.
type process struct {
	pid, parent int
	name        string
	ended       bool // it waits for its parent
}

// descendants returns the processes below another.
func descendants(all []process, root int) (found []process) {
	roots := []int{root}
	children := map[int][]process{}
	for _, p := range all {
		children[p.parent] = append(children[p.parent], p)
	}
	for i := 0; i < len(roots); i++ {
		for _, p := range children[roots[i]] {
			found = append(found, p)
			roots = append(roots, p.pid)
		}
		delete(children, roots[i])
	}
	return found
}

func signalAll(all []process, s syscall.Signal) {
	for _, p := range all {
		_ = syscall.Kill(p.pid, s) // it may have ended, or be another user's
	}
}

// describe names the first few of some processes.
func describe(all []process) string {
	const shown = 5
	var names []string
	for _, p := range all[:min(len(all), shown)] {
		names = append(names, fmt.Sprintf("%s[%d]", p.name, p.pid))
	}
	if len(all) > shown {
		names = append(names, fmt.Sprintf("and %d more", len(all)-shown))
	}
	return strings.Join(names, ", ")
}

// family is the command with all processes that it has started.
type family struct {
	first  int           // the command's pid
	code   int           // its exit code, once exited is closed
	exited chan struct{} // closed when the command has ended
	gone   chan struct{} // closed when all have ended

	mu   sync.Mutex
	seen []int // the last members; where no process adopts orphans, only this list leads to them
}

func follow(first int) *family {
	f := &family{first: first, exited: make(chan struct{}), gone: make(chan struct{})}
	go func() {
		defer close(f.gone)
		f.awaitAll()
	}()
	return f
}

// exit records the end of the command, with the exit code that a shell would report.
func (f *family) exit(status syscall.WaitStatus) {
	f.code = status.ExitStatus()
	if status.Signaled() {
		f.code = exitCodeOf(status.Signal())
	}
	close(f.exited)
}

func exitCodeOf(s syscall.Signal) int { return 128 + int(s) }

// members returns the processes that run.
func (f *family) members() []process {
	f.mu.Lock()
	defer f.mu.Unlock()
	all := listProcesses()
	self := os.Getpid()
	for i := range all {
		if !adoptsOrphans && slices.Contains(f.seen, all[i].pid) {
			all[i].parent = self
		}
	}
	members := descendants(all, self)
	f.seen = f.seen[:0]
	for _, p := range members {
		f.seen = append(f.seen, p.pid)
	}
	return members
}

// signal sends a request to end to all members, and any other signal to the command alone.
func (f *family) signal(s syscall.Signal) {
	members := f.members()
	if !slices.Contains(endingSignals(), s) {
		members = slices.DeleteFunc(members, func(p process) bool { return p.pid != f.first })
	}
	signalAll(members, s)
}

// stop sends SIGTERM, and SIGKILL after the grace period. It reports whether all members have ended.
func (f *family) stop(grace time.Duration) bool {
	kill := time.After(grace)
	late := time.After(max(grace, 0) + killPatience)
	f.signal(syscall.SIGTERM)
	for {
		select {
		case <-kill:
			signalAll(f.members(), syscall.SIGKILL)
			kill = time.After(killInterval)
		case <-f.gone:
			return true
		case <-late:
			return false
		}
	}
}
