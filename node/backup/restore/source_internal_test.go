package restore

import (
	"strings"
	"testing"

	"tidal/node/backup"
	"tidal/node/backup/archive"
	"tidal/node/kit/fault"
)

func TestRestoreOfADoubtfulOldOrIncompleteSnapshotIsDegraded(t *testing.T) {
	t.Parallel()
	for _, s := range []archive.Snapshot{{Doubt: "why"}, {Tables: []archive.Table{{Stale: "why"}}}, {Missing: []backup.Gap{{Table: "t", Reason: "why"}}}} {
		if err := resultOf(&s); fault.CodeOf(err) != fault.Degraded || !strings.Contains(err.Error(), "why") {
			t.Errorf("%+v: %v", s, err)
		}
	}
}
