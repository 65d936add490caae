//go:build faults

package faults

// Enabled reports whether this build contains the deliberate defects.
const Enabled = true
