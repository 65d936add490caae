package backup

import (
	"testing"

	"tidal/node/backup"
)

func TestOnlyAWholeBackupWithTablesIsCalledOK(t *testing.T) {
	t.Parallel()
	for want, contents := range map[string]backup.Contents{
		"ok":                               {Tables: make([]backup.Table, 1)},
		"undamaged":                        {Tables: make([]backup.Table, 1), Missing: make([]backup.Gap, 1)},
		"undamaged, but without any table": {},
	} {
		if got := verdictOn(&contents); got != want {
			t.Errorf("got %q, want %q", got, want)
		}
	}
}
