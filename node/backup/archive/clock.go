package archive

import (
	"fmt"
	"time"
)

// clockSlack is the amount by which two clocks may differ before one of them counts as wrong.
const clockSlack = time.Minute

// clock provides the timestamps of a run. It starts from a node's time and advances with the local
// monotonic clock, so the timestamps do not jump when a wall clock is set.
type clock struct {
	reading time.Time // what this clock showed at the local instant in the field taken
	taken   time.Time
}

func clockAt(reading time.Time) clock { return clock{reading: reading, taken: time.Now()} }

func (c clock) now() time.Time {
	return c.reading.Add(time.Since(c.taken)).UTC().Truncate(time.Millisecond)
}

// toward returns the clock adjusted toward a node's time. A difference of up to a second is taken
// over at once. A larger one is corrected by at most 1% of the time since the last adjustment, so
// the clock follows drift but not jumps.
func (c clock) toward(reading time.Time) clock {
	passed := time.Since(c.taken)
	own := c.reading.Add(passed)
	limit := passed / 100
	if reading.Sub(own).Abs() <= time.Second { // the delay of an answer explains that much
		return clockAt(reading)
	}
	return clockAt(own.Add(min(max(reading.Sub(own), -limit), limit)))
}

func timesAgree(a, b time.Time) bool { return a.Sub(b).Abs() <= clockSlack }

func isFuture(t, now time.Time) bool { return t.Sub(now) > clockSlack }

// describeSkew says how far a node's clock differs from the archiver's. It returns "" if they agree.
func describeSkew(node string, nodeTime, ownTime time.Time) string {
	if timesAgree(nodeTime, ownTime) {
		return ""
	}
	direction := "behind"
	if nodeTime.After(ownTime) {
		direction = "ahead of"
	}
	return fmt.Sprintf("the clock of node %s is %s %s the archiver's clock", node, nodeTime.Sub(ownTime).Abs().Round(time.Minute), direction)
}

func later(a, b time.Time) time.Time {
	if b.After(a) {
		return b
	}
	return a
}

func timeText(t time.Time) string { return t.UTC().Format("2006-01-02T15:04:05.000Z") }
