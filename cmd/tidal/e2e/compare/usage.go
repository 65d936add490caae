package main

import (
	"bytes"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"time"
)

// cpu returns the user and system time of the store's processes.
func (t *trial) cpu() (sum time.Duration) {
	const tick = 10 * time.Millisecond // USER_HZ is fixed on Linux
	for _, pid := range t.servers {
		b, err := os.ReadFile(fmt.Sprintf("/proc/%d/stat", pid))
		if err != nil {
			continue
		}
		fields := strings.Fields(string(b[bytes.LastIndexByte(b, ')')+1:])) // from the third field of proc(5) on
		for _, field := range fields[11:13] {
			ticks, _ := strconv.Atoi(field)
			sum += time.Duration(ticks) * tick
		}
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

// Fields of /proc/PID/status.
const (
	resident     = "VmRSS"
	peakResident = "VmHWM"
)

// memory returns the sum of a field over the store's processes, in MB.
func (t *trial) memory(field string) (sum float64) {
	for _, pid := range t.servers {
		b, _ := os.ReadFile(fmt.Sprintf("/proc/%d/status", pid))
		_, rest, _ := strings.Cut(string(b), "\n"+field+":")
		var kib float64
		_, _ = fmt.Sscan(rest, &kib)
		sum += kib * 1024 / 1e6
	}
	return sum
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
