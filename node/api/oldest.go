package api

import (
	"cmp"
	"fmt"
	"strings"
)

// This file is the one check of versions. Nodes, commands and rolls all ask it, so that no other code needs a second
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
