package duration

import (
	"fmt"
	"strconv"
	"time"

	"tidal/node/kit/plural"
)

// Left formats a remaining time in the largest useful unit.
func Left(d time.Duration) string {
	const day = 24 * time.Hour
	switch {
	case d <= 0:
		return "none"
	case d >= 2*day:
		return fmt.Sprintf("%dd", d/day)
	case d >= 2*time.Hour:
		return fmt.Sprintf("%dh", d/time.Hour)
	}
	return d.Round(time.Second).String()
}

// Roughly writes a duration in its largest unit.
func Roughly(d time.Duration) string {
	switch {
	case d >= 48*time.Hour:
		return fmt.Sprintf("%d days", d/(24*time.Hour))
	case d >= 2*time.Hour:
		return fmt.Sprintf("%d hours", d/time.Hour)
	case d >= 2*time.Minute:
		return fmt.Sprintf("%d minutes", d/time.Minute)
	}
	return fmt.Sprintf("%.1f s", d.Seconds())
}

// Lifetime formats a duration exactly, and in days if it is a whole number of them.
func Lifetime(d time.Duration) string {
	if day := 24 * time.Hour; d%day == 0 {
		return plural.Count(int(d/day), "day")
	}
	return d.String()
}

// Compact formats a duration in at most five cells.
func Compact(d time.Duration) string {
	switch {
	case d < 0:
		return "-"
	case d == 0:
		return "0s"
	case d < time.Millisecond:
		return strconv.FormatInt(d.Microseconds(), 10) + "µs"
	case d < 10*time.Millisecond:
		return strconv.FormatFloat(d.Seconds()*1000, 'f', 1, 64) + "ms"
	case d < time.Second:
		return strconv.FormatInt(d.Milliseconds(), 10) + "ms"
	case d < 10*time.Second:
		return strconv.FormatFloat(d.Seconds(), 'f', 1, 64) + "s"
	case d < 2*time.Minute:
		return strconv.FormatInt(int64(d.Seconds()), 10) + "s"
	case d < 2*time.Hour:
		return strconv.FormatInt(int64(d.Minutes()), 10) + "m"
	case d < 48*time.Hour:
		return strconv.FormatInt(int64(d.Hours()), 10) + "h"
	}
	return strconv.FormatInt(int64(d.Hours()/24), 10) + "d"
}
