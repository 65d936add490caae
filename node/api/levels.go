package api

import (
	"cmp"
	"fmt"
	"strings"
)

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

// What follows is the one check of versions. Nodes, commands and rolls all ask it, so that no other code needs a second
// path for an old peer. Stored data is never checked: that of every release opens.

// The oldest release that may run beside this one, which is the release before it.
const (
	oldestMajor = 0
	oldestMinor = 8
)

// OldestRelease returns the oldest release whose nodes and commands work with this one.
func OldestRelease() string { return fmt.Sprintf("%d.%d.0", oldestMajor, oldestMinor) }

// IsTooOld reports whether a version, as `tidal version` prints it, is below OldestRelease. A development version counts
// as the release that it leads to. A private stamp without a release's number says nothing about age, and passes.
func IsTooOld(version string) bool {
	var major, minor uint
	if _, err := fmt.Sscanf(strings.TrimPrefix(version, "v"), "%d.%d.", &major, &minor); err != nil {
		return false
	}

	isSnapshot := major == 0 && minor == 0 // Build tools call an untagged tree 0.0.0.
	return !isSnapshot && cmp.Or(cmp.Compare(major, oldestMajor), cmp.Compare(minor, oldestMinor)) < 0
}

// CheckNodeRelease returns an error with CodeConflict if a running node is too old to work with this release.
func CheckNodeRelease(node, version string) error {
	if !IsTooOld(version) {
		return nil
	}

	oldest := OldestRelease()
	return &Error{
		Code:    CodeConflict,
		Message: fmt.Sprintf("node %s runs %s, and this release works only with nodes of %s or later", node, version, oldest),
		Hint:    fmt.Sprintf("roll the cluster to %s first, with the command of %[1]s; or stop all nodes, and start them with the new release", oldest),
	}
}

// CheckBinaryRelease returns an error with CodeCheckFailed if a node must not be restarted with a binary of that version.
func CheckBinaryRelease(version string) error {
	if !IsTooOld(version) {
		return nil
	}

	oldest := OldestRelease()
	return &Error{
		Code:    CodeCheckFailed,
		Cause:   CauseCannotStart,
		Message: fmt.Sprintf("the binary is %s, and this release works only with nodes of %s or later", version, oldest),
		Hint:    fmt.Sprintf("go back through %s: only a cluster that runs it takes this binary, with the command of %[1]s", oldest),
	}
}
