package operate

import (
	"strings"
	"testing"

	"tidal/node/api"
	"tidal/node/kit/fault"
	"tidal/roll/contexts"
)

// Without a local journal, `roll pause` reports the operator's silence, and
// fails if it is too long.
func TestPauseReportsSilentOperator(t *testing.T) {
	w := &Session{}
	ms := func(n int64) *int64 { return &n }
	for _, x := range []struct {
		silent      *int64
		heard, says string
		code        fault.Code
	}{
		{silent: ms(1000)},
		{silent: ms(8200), heard: "its operator has been silent for 8s"},
		{silent: ms(15_000), says: "no operator is running to pause roll 3: ann has been silent for 15s", code: fault.Failed},
		{heard: "the state of its operator is unknown"},
	} {
		r := &api.Roll{ID: 3, By: "ann", Status: api.RollRunning, Silent: x.silent}
		err := w.checkOperatorAlive(r)
		if fault.CodeOf(err) != x.code || (err != nil && (!strings.Contains(err.Error(), x.says) || !strings.Contains(contexts.HintOf(err), "tidal roll resume"))) {
			t.Errorf("of %v: %v", x, err)
		}
		if got := w.livenessNote(r); err == nil && (!strings.Contains(got, x.heard) || (x.heard == "" && got != "")) {
			t.Errorf("for %v it printed %q", x, got)
		}
	}
}
