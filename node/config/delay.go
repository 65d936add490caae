package config

import (
	"fmt"
	"time"

	"tidal/node/kit/duration"
)

// MostDrainDelay is the maximum Node.DrainDelay. It leaves enough of the shutdown timeout for the stop request and the
// last responses.
const MostDrainDelay = 15 * time.Second

// ParseDelay reads a Node.DrainDelay: 0s, 500ms or 5s.
func ParseDelay(text string) (time.Duration, error) {
	d, err := duration.Parse(text)
	switch {
	case err != nil || d < 0:
		return 0, fmt.Errorf("%q is not a duration", text)
	case d > MostDrainDelay:
		return 0, fmt.Errorf("%q is more than %s, the maximum that fits into a shutdown", text, MostDrainDelay)
	}
	return d, nil
}

// Delay returns DrainDelay as a duration, or 0 if it is empty or invalid.
func (n Node) Delay() time.Duration {
	d, _ := ParseDelay(n.DrainDelay)
	return d
}
