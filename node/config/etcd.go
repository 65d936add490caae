package config

import (
	"time"

	"tidal/node/unstable/duration"
)

// Etcd configures the etcd API.
type Etcd struct {
	// ProgressInterval is a duration; "": 5s. It is omitted when empty, because older releases reject unknown keys.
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

func (v *validator) etcd() {
	const key, hint = "etcd.progress_interval", duration.Units
	text := v.c.Etcd.ProgressInterval
	switch d, err := duration.Parse(text); {
	case text == "":
	case err != nil:
		v.add(key, hint, "%q is not a duration", text)
	case d < leastProgress:
		v.add(key, hint, "%q is less than %s", text, leastProgress)
	}
}
