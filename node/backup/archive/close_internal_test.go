package archive

import "testing"

func TestStopFailsForATableThatIsBehindUnlessItIsBetweenScans(t *testing.T) {
	t.Parallel()
	for cause, fails := range map[string]bool{storedNoQuorum: true, storedSmallScan: false} {
		behind := []lag{{Table: "t", Cause: cause, Since: hoursAgo(1)}}
		r := &run{chain: &segmentChain{behind: behind}, closingSince: present()}
		if err := r.checkCaughtUp(); (err != nil) != fails {
			t.Errorf("%s: got %v", cause, err)
		}
	}
}
