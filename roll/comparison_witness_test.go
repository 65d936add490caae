package roll_test

import (
	"testing"
	"testing/synctest"

	"tidal/roll/internal/facts"
)

func TestNodeThatHasRestartedTooExcusesNoChangedSetting(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := &clusterWithSettings{fakeCluster: newFakeCluster()}
		c.pageOf = func(node string, hasRestarted bool) facts.Page {
			if hasRestarted || (node == "c" && c.starts["b"] > 1) {
				return pageWith("1", limitAt("2"))
			}

			// Node c crashes once its settings are noted, and loads the same edit as b.
			if node == "c" {
				c.nodeLocked("c").Incarnation = "c.2.00000001"
			}
			return pageWith("1", limitAt("1"))
		}

		wantPause(t, c.roll(t, false), "node b is back, but runs with other settings: limit", "")
	})
}
