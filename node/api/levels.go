package api

import "fmt"

// Levels is the range of feature levels that a release supports. A level versions all stored and
// sent formats. Every release supports all earlier levels.
type Levels struct {
	Min uint64 `json:"min"`
	Max uint64 `json:"max"`
}

// Speaks reports whether level is in the range.
func (l Levels) Speaks(level uint64) bool { return l.Min <= level && level <= l.Max }

// String returns the range as "level 1" or "levels 1 to 2".
func (l Levels) String() string {
	if l.Min == l.Max {
		return fmt.Sprintf("level %d", l.Min)
	}
	return fmt.Sprintf("levels %d to %d", l.Min, l.Max)
}

// ClusterLevel is the response of GET /v1/cluster/level.
type ClusterLevel struct {
	Level    uint64         `json:"level"`    // the cluster's current level
	Possible uint64         `json:"possible"` // highest level that every member supports
	Members  []MemberLevels `json:"members"`  // sorted by node id
	// Initial is the level at which the cluster was created or recovered. A release below that level
	// has never run in it.
	Initial uint64 `json:"initial,omitempty"`
}

// MemberLevels is the range of feature levels that a member supports, running or not.
type MemberLevels struct {
	Node    string  `json:"node"`
	Levels  *Levels `json:"levels,omitempty"`  // reported by the last run; absent if the member never had a lease
	Version string  `json:"version,omitempty"` // release of a live member
}

// LevelChange is the body of PUT /v1/cluster/level.
type LevelChange struct {
	Level uint64 `json:"level"` // 0: the highest level that every member supports
}

// Release describes a binary: the output of `tidal version -o json`.
type Release struct {
	Version string `json:"version"`
	Go      string `json:"go"`
	OS      string `json:"os"`
	Arch    string `json:"arch"`
	Levels  Levels `json:"levels"` // supported feature levels
	// Trials is set if the binary can run on trial, and can put another on trial. It is always set, for the nodes that ask.
	Trials bool `json:"trials,omitempty"`
}
