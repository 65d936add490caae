// Package watchdog monitors the raft loop from outside. It reports a stall, and expires if the stall lasts so
// long that the process must exit.
package watchdog
