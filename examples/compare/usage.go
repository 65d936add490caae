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
