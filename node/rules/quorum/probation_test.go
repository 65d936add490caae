package quorum_test

import (
	"testing"
	"time"

	"tidal/node/rules/quorum"
)

func TestLinksMustPassOftenAndLongAfterABreak(t *testing.T) {
	// Each probe is a letter: x is a broken link, and a dot a pass. The verdict is w for wait, or y.
	for _, tc := range []struct {
		interval time.Duration
		probes   string
		verdicts string
	}{
		{time.Second, "...", "yyy"},
		{time.Second, "x......", "wwwwwyy"},
		{time.Second, "x...x.....", "wwwwwwwwwy"},
		{400 * time.Millisecond, "x........", "wwwwwwwwy"},
		{time.Minute, "x.....", "wwwwwy"},
	} {
		var probation quorum.Probation
		now := time.Unix(0, 0)
		verdicts := ""
		for _, probe := range tc.probes {
			now = now.Add(tc.interval)
			if probation.Observe(probe == 'x', now) {
				verdicts += "w"
			} else {
				verdicts += "y"
			}
		}
		if verdicts != tc.verdicts {
			t.Errorf("the probes %s, one every %v, give %s, want %s", tc.probes, tc.interval, verdicts, tc.verdicts)
		}
	}
}
