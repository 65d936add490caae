package archive

import (
	"fmt"
	"time"
)

// clockSlack is the largest difference between two clocks that both count as right.
const clockSlack = time.Minute

// clock dates a run. It counts on from a node's time with the monotonic clock, so the times of a run have no jump.
type clock struct {
	reading time.Time // of the node
	taken   time.Time
}

func clockAt(reading time.Time) clock { return clock{reading: reading, taken: time.Now()} }

func (c clock) now() time.Time {
	return c.reading.Add(time.Since(c.taken)).UTC().Truncate(time.Millisecond)
}

// toward returns the clock after a step toward a node's reading. The step makes up for drift, and for no jump.
func (c clock) toward(reading time.Time) clock {
	passed := time.Since(c.taken)
	own, limit := c.reading.Add(passed), passed/100
	if reading.Sub(own).Abs() <= time.Second { // the delay of an answer explains that much
		return clockAt(reading)
	}
	return clockAt(own.Add(min(max(reading.Sub(own), -limit), limit)))
}

func agree(a, b time.Time) bool { return a.Sub(b).Abs() <= clockSlack }

func isFuture(t, now time.Time) bool { return t.Sub(now) > clockSlack }

// describeSkew returns "" if a node's clock agrees with that of the archiver.
func describeSkew(node string, nodeTime, ownTime time.Time) string {
	if agree(nodeTime, ownTime) {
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
