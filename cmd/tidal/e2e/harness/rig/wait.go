package rig

import (
	"context"
	"testing"
	"time"

	"tidal/cmd/tidal/e2e/harness"
)

// Patience is the usual time limit for a condition. It is long, because only a failure waits for it.
const Patience = time.Minute

// Poll calls f every 20 ms until it succeeds. After patience it returns the last error.
func Poll(patience time.Duration, f func() error) error {
	return harness.Poll(context.Background(), patience, 20*time.Millisecond, f)
}

// Eventually is like Poll, but fails the test on a timeout.
func Eventually(t *testing.T, patience time.Duration, f func() error) {
	t.Helper()
	if err := Poll(patience, f); err != nil {
		t.Fatal(err)
	}
}

// Pause lets the load run for d.
func Pause(d time.Duration) { <-time.After(d) }
