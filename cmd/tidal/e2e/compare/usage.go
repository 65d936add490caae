package main

import (
	"io/fs"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"time"

	"tidal/cmd/tidal/e2e/harness"
)

// cpu returns the user and system time of the store's running processes.
func (t *trial) cpu() (sum time.Duration) {
	for _, p := range t.servers {
		used, _ := harness.ProcessorTime(p.PID()) // 0 after an exit
		sum += used
	}
	return sum
}

// memory returns the sum of a size over the store's running processes, in MB.
func (t *trial) memory(field harness.MemoryField) (sum float64) {
	for _, p := range t.servers {
		size, _ := harness.Memory(p.PID(), field) // 0 after an exit
		sum += float64(size) / 1e6
	}
	return sum
}

// ticks is the time of all processors since the boot, and the part of it that the hypervisor gave to other machines.
type ticks struct{ all, stolen int }

func readTicks() ticks {
	b, _ := os.ReadFile("/proc/stat") // without it, nothing counts as stolen
	return parseTicks(string(b))
}

// parseTicks reads the first line of /proc/stat. Steal time is its eighth number; the later ones are part of the first two.
func parseTicks(stat string) (t ticks) {
	fields := strings.Fields(strings.TrimPrefix(stat, "cpu"))
	for _, field := range fields[:min(8, len(fields))] {
		t.stolen, _ = strconv.Atoi(field)
		t.all += t.stolen
	}
	return t
}

// stolenSince returns the percentage of steal time since an earlier reading.
func (t ticks) stolenSince(before ticks) int {
	return 100 * (t.stolen - before.stolen) / max(t.all-before.all, 1)
}

// diskUsage returns the allocated bytes of the files in a folder. Files may vanish meanwhile.
func diskUsage(folder string) (sum int64) {
	_ = filepath.Walk(folder, func(_ string, info fs.FileInfo, err error) error {
		if err == nil {
			if stat, ok := info.Sys().(*syscall.Stat_t); ok {
				sum += stat.Blocks * 512
			}
		}
		return nil
	})
	return sum
}
