package backup

import (
	"strings"
	"testing"

	"tidal/cmd/tidal/internal/archive"
	"tidal/cmd/tidal/internal/shell"
	"tidal/node/backup"
)

func TestRestoreOfADoubtfulOldOrIncompleteSnapshotIsDegraded(t *testing.T) {
	t.Parallel()
	for _, s := range []archive.Snapshot{{Doubt: "why"}, {Tables: []archive.Table{{Stale: "why"}}}, {Missing: []backup.Gap{{Table: "t", Reason: "why"}}}} {
		if err := resultOf(&s); shell.CodeOf(err) != shell.ExitDegraded || !strings.Contains(err.Error(), "why") {
			t.Errorf("%+v: %v", s, err)
		}
	}
}
