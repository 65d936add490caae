package config

import (
	"time"

	"tidal/node/kit/duration"
)

// Log configures what a node logs.
type Log struct {
	// SlowRequest is a duration; "": 500ms.
	SlowRequest string `toml:"slow_request,omitempty"`
}

const (
	defaultSlow = 500 * time.Millisecond
	leastSlow   = time.Millisecond
)

// Slow returns the duration from which a row request is logged.
func (l Log) Slow() time.Duration {
	if d, err := duration.Parse(l.SlowRequest); err == nil && d >= leastSlow {
		return d
	}
	return defaultSlow
}
