package restart_test

import (
	"crypto/rand"
	"fmt"
	"net/http"
	"testing"
	"time"

	"tidal/cmd/tidal/e2e/harness/rig"
	"tidal/cmd/tidal/e2e/tier"
)

// A node that has missed many writes needs a snapshot, which takes about 30 s here. The roll has to wait for it, although
// that is three times its stall time.
func TestRollWaitsForASnapshotThatOutlastsItsStallTime(t *testing.T) {
	tier.SkipBelow(t, tier.Release)
	const megabytes = 30
	const logLimit = 8_000_000 // bytes

	c := rig.NewCluster(t, rig.Options{Faults: fmt.Sprintf("log-bytes=%d,snapshot-rate=1000000", logLimit)})
	c.StartAll(t)
	table := c.CreateTables(t, 1)[0]
	follower := c.Nodes[2]
	if err := follower.Stop(30 * time.Second); err != nil {
		t.Fatal(err)
	}

	putMegabyte := func(row int) error {
		incompressible := make([]byte, 1_000_000)
		_, _ = rand.Read(incompressible) // It never fails.

		answer := c.Must(t, 0, http.MethodPut, fmt.Sprintf("/v1/tables/%s/rows/%d", table, row), string(incompressible), nil)
		if answer.Status/100 != 2 {
			return fmt.Errorf("row %d: %s", row, answer)
		}
		return nil
	}
	for row := range megabytes {
		rig.Eventually(t, time.Minute, func() error { return putMegabyte(row) })
	}

	// A quick machine writes all rows between two scans of the log, and the follower could then catch up without a snapshot.
	// The metric has the size at the last scan, and a scan that finds the log above its limit truncates it.
	for runningNode := range 2 {
		rig.Eventually(t, time.Minute, func() error {
			if err := putMegabyte(0); err != nil {
				return err
			}

			scannedBytes, err := c.Metric(runningNode, "tidal_raft_log_bytes")
			if err == nil && scannedBytes <= logLimit {
				return fmt.Errorf("the log of %s had only %v bytes at its last scan", c.Nodes[runningNode].ID, scannedBytes)
			}
			return err
		})
	}

	// The roll restarts this node before its first snapshot is complete, so the snapshot starts again.
	follower.Start(t, c.Options.Faults)
	rig.Eventually(t, rig.Patience, func() error {
		if answer, err := c.Call(2, http.MethodGet, "/health/startup", "", nil); err != nil || answer.Status != http.StatusOK {
			return fmt.Errorf("the follower has not started: %s, %w", answer, err)
		}
		return nil
	})

	rolled := c.Roll(t, "--yes", "--only", follower.ID, "--stall", "10s", "--settle", "1s", "-o", "json")

	if rolled.Code != 0 {
		t.Fatalf("the roll has not waited for the snapshot:\n%s", rolled)
	}
	if snapshots, err := c.Metric(2, "tidal_snapshots_received_total"); err != nil || snapshots == 0 {
		t.Errorf("the restarted node has received %v snapshots, so the test proves nothing (error: %v)", snapshots, err)
	}
}
