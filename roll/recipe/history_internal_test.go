package recipe

import (
	"testing"
	"time"

	"tidal/node/api"
)

// An operator acts on what it has read earlier, and another one may have changed the journal since.
func TestJournalRefusesAChangeThatComesTooLate(t *testing.T) {
	t.Parallel()
	for name, tc := range map[string]struct {
		status api.RollStatus
		action api.RollAction
		change api.RollChange
		want   api.Code
	}{
		"a takeover of a finished roll":     {api.RollDone, api.RollTake, api.RollChange{Epoch: 2, By: "bob"}, api.CodeConflict},
		"a takeover after another takeover": {api.RollPaused, api.RollTake, api.RollChange{Epoch: 1, By: "bob"}, api.CodeStaleEpoch},
		"an end after a takeover":           {api.RollRunning, api.RollEnd, api.RollChange{Epoch: 1, Status: api.RollDone}, api.CodeStaleEpoch},
		"a second end":                      {api.RollAborted, api.RollEnd, api.RollChange{Epoch: 2, Status: api.RollPaused}, api.CodeConflict},
		"a request that nobody would hear":  {api.RollPaused, api.RollAsk, api.RollChange{Ask: api.RollAskAbort}, api.CodeConflict},
		"an unlock of a finished roll":      {api.RollDone, api.RollUnlock, api.RollChange{By: "bob"}, api.CodeConflict},
	} {
		journal := &history{Rolls: []api.Roll{{ID: 1, Epoch: 2, Status: tc.status}}}
		holderIsGone := func() (bool, string) { return false, "" }

		_, err := journal.change(time.Time{}, tc.action, 1, &tc.change, holderIsGone)
		if api.CodeOf(err) != tc.want || journal.last().Status != tc.status {
			t.Errorf("%s ends with %v, and the roll is %s", name, err, journal.last().Status)
		}
	}
}
