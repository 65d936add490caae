//go:build faults

package defects

// Enabled reports whether this build contains the deliberate defects.
const Enabled = true
