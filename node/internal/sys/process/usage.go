package process

import (
	"fmt"
	"os"
	"runtime/metrics"
	"syscall"
	"time"

	"tidal/node/api"
)

// Usage returns the resource usage of this process, or nil if the system does not report it.
func Usage(connections int) *api.ProcessUsage {
	var r syscall.Rusage
	if syscall.Getrusage(syscall.RUSAGE_SELF, &r) != nil {
		return nil
	}
	return &api.ProcessUsage{
		CPUSeconds:  time.Duration(r.Utime.Nano() + r.Stime.Nano()).Seconds(),
		MemoryBytes: residentBytes(), Connections: connections,
	}
}

// residentBytes returns the resident set size. Without /proc it returns the memory that the Go
// runtime has mapped and not released.
func residentBytes() uint64 {
	if text, err := os.ReadFile("/proc/self/statm"); err == nil {
		var size, resident uint64
		if _, err = fmt.Sscan(string(text), &size, &resident); err == nil {
			return resident * uint64(os.Getpagesize())
		}
	}
	s := []metrics.Sample{{Name: "/memory/classes/total:bytes"}, {Name: "/memory/classes/heap/released:bytes"}}
	metrics.Read(s)
	return s[0].Value.Uint64() - s[1].Value.Uint64()
}
