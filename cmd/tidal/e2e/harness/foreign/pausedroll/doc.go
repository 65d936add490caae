// Package pausedroll records a release's paused roll of another system, and checks that today's build opens the record.
package pausedroll
