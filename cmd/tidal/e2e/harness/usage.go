package harness

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"time"
)

// MemoryField names a size in /proc/PID/status.
type MemoryField string

// The sizes of a process.
const (
	Resident     MemoryField = "VmRSS"
	PeakResident MemoryField = "VmHWM"
	Anonymous    MemoryField = "RssAnon" // resident, without the pages of the binary
)

// Memory returns a size of a process in bytes. It fails once the process has exited, and needs Linux.
func Memory(pid int, field MemoryField) (int, error) {
	status, err := os.ReadFile(fmt.Sprintf("/proc/%d/status", pid))
	if err != nil {
		return 0, err
	}
	_, rest, _ := strings.Cut(string(status), "\n"+string(field)+":")
	var kibibytes int
	if _, err = fmt.Sscan(rest, &kibibytes); err != nil {
		return 0, fmt.Errorf("process %d has no %s: %w", pid, field, err)
	}
	return kibibytes << 10, nil
}

// ProcessorTime returns the time for which the present threads of a process have run. It needs Linux with scheduler
// statistics, which are finer than the ticks of /proc/PID/stat.
func ProcessorTime(pid int) (sum time.Duration, err error) {
	threads, err := filepath.Glob(fmt.Sprintf("/proc/%d/task/*/schedstat", pid))
	if err != nil || len(threads) == 0 {
		return 0, fmt.Errorf("process %d has exited, or the kernel has no scheduler statistics", pid)
	}
	for _, thread := range threads {
		statistics, gone := os.ReadFile(thread)
		if gone != nil {
			continue
		}
		var ran time.Duration
		if _, err = fmt.Sscan(string(statistics), &ran); err != nil {
			return 0, fmt.Errorf("%s: %w", thread, err)
		}
		sum += ran
	}
	return sum, nil
}
