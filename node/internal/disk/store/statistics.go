package store

import (
	"runtime"
	"strings"
	"time"
)

// statisticsPause is the delay of each file that pebble opens for statistics during startHold. A read that needs the same
// file waits too, so it is short.
const statisticsPause = 4 * time.Millisecond

// delayStatistics slows the job with which pebble reads the properties of every sstable after Open. At full speed it
// takes a processor from a restart, for a time that grows with the data. Only compactions need its results, and they are held back.
func (p *pacer) delayStatistics() {
	if !p.started.Load() && p.scheduler.held() && collectsStatistics() {
		p.sleep(statisticsPause)
	}
}

// collectsStatistics reports whether the calling goroutine is that job. Pebble can only turn it off for good, and passes
// nothing to the file system that identifies it. TestOpenDelaysStatisticsButNotReads fails if the name changes.
func collectsStatistics() bool {
	var callers [64]uintptr
	frames := runtime.CallersFrames(callers[:runtime.Callers(0, callers[:])])
	for {
		frame, more := frames.Next()
		if found := strings.HasSuffix(frame.Function, ".(*DB).collectTableStats"); found || !more {
			return found
		}
	}
}
