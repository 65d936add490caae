package roll_test

import (
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"tidal/roll/clusterview"
	"tidal/roll/plans"
)

// lagCourse returns the state of a lagging replica some seconds after it has fallen behind.
type lagCourse func(seconds uint64) (missingEntries, snapshotBytes uint64)

// snapshotUnderWrites takes 100 s for a snapshot, during which the lag grows, and 100 s for the writes that follow it.
// For the first 99 of those, the lag is larger than it was before the snapshot.
func snapshotUnderWrites(seconds uint64) (missingEntries, snapshotBytes uint64) {
	if seconds < 100 {
		return 10 + 20*seconds, 1000 * seconds
	}
	return 1000 - 10*(min(seconds, 200)-100), 0
}

// rollWithLag rolls node b. A replica on the given node falls behind as soon as the journal's last record is the given one.
func rollWithLag(t *testing.T, node, lastRecord string, course lagCourse) error {
	t.Helper()

	cluster := newFakeCluster()
	var fellBehind time.Time
	cluster.views = func(s *fakeCluster) error {
		if fellBehind.IsZero() && s.last() == lastRecord {
			fellBehind = time.Now()
		}
		if !fellBehind.IsZero() {
			missingEntries, snapshotBytes := course(uint64(time.Since(fellBehind).Seconds()))
			setLag(&s.view.Tables[0], node, missingEntries, snapshotBytes)
		}
		return nil
	}

	_, err := cluster.run(t, plans.Options{Only: []string{"b"}}, nil)
	if err == nil && time.Since(fellBehind) < 200*time.Second {
		t.Error("the roll has not waited for the replica")
	}
	if fellBehind.IsZero() {
		t.Errorf("the journal never ended with %q", lastRecord)
	}
	return err
}

func TestReplicaThatCatchesUpMayTakeLongerThanTheStallTime(t *testing.T) {
	for moment, lag := range map[string]struct{ node, lastRecord string }{
		"before the stop":   {node: "c", lastRecord: "b check"},
		"after the restart": {node: "b", lastRecord: "b joined"},
		"at the last look":  {node: "c", lastRecord: "b done"},
	} {
		t.Run(moment, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				if err := rollWithLag(t, lag.node, lag.lastRecord, snapshotUnderWrites); err != nil {
					t.Error(err)
				}
			})
		})
	}
}

func TestReplicaThatGetsNoFurtherPausesTheRoll(t *testing.T) {
	for name, course := range map[string]lagCourse{
		"its lag grows":                    func(seconds uint64) (uint64, uint64) { return 10 + seconds, 0 },
		"its lag goes to and fro":          func(seconds uint64) (uint64, uint64) { return 10 + seconds%5, 0 },
		"its snapshot hangs":               func(seconds uint64) (uint64, uint64) { return 10 + seconds, 4000 },
		"its snapshot always starts again": func(seconds uint64) (uint64, uint64) { return 10 + seconds, 1000 * (seconds % 10) },
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				err := rollWithLag(t, "b", "b joined", course)
				if err == nil || !strings.Contains(err.Error(), "nothing moved") {
					t.Errorf("the roll ends with %v", err)
				}
			})
		})
	}
}

// setLag makes the replica on a node lag by some entries, and gives it a part of a snapshot. With 0 entries it is level.
func setLag(t *clusterview.Table, node string, missingEntries, snapshotBytes uint64) {
	t.Lagging = nil
	if missingEntries > 0 {
		t.Lagging = []clusterview.LaggingReplica{{Node: node, MissingEntries: missingEntries, SnapshotBytes: snapshotBytes}}
	}

	for i := range t.Replicas {
		if t.Replicas[i].Node == node {
			t.Replicas[i].Level = missingEntries == 0
		}
	}
}
