package config

import (
	"time"

	"tidal/node/kit/duration"
)

// Etcd configures the etcd API.
type Etcd struct {
	// ProgressInterval is a duration; "": 5s.
	ProgressInterval string `toml:"progress_interval,omitempty"`
}

const (
	defaultProgress = 5 * time.Second
	leastProgress   = 100 * time.Millisecond
)

// Progress returns the interval at which an idle watch gets its table's revision, if it asks for that.
func (e Etcd) Progress() time.Duration {
	if d, err := duration.Parse(e.ProgressInterval); err == nil && d >= leastProgress {
		return d
	}
	return defaultProgress
}
