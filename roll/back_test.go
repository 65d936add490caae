package roll_test

import (
	"testing"
	"testing/synctest"

	"tidal/roll/plans"
)

func TestRollbackSkipsOnlyANodeThatRunsTheOldBinaryAndHasInstalledIt(t *testing.T) {
	for name, tc := range map[string]struct {
		change   func(*supervised)
		restarts []string
	}{
		"it is back already":                 {func(*supervised) {}, nil},
		"the new binary is still installed":  {func(s *supervised) { s.installed["b"] = "new" }, []string{"b"}},
		"the new binary still runs":          {func(s *supervised) { s.running["b"] = "new" }, []string{"b"}},
		"another process lists its binaries": {func(s *supervised) { s.starts["b"]++ }, []string{"b"}},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				s := newSupervised(t, "old", plans.Options{Binary: "old", Back: true, Undoes: 1})
				tc.change(s)

				if _, err := s.takeOver(t, 0); err != nil {
					t.Error(err)
				}
				s.wantTouched(t, tc.restarts...)
				s.wantInstalled(t, "old")
			})
		})
	}
}
