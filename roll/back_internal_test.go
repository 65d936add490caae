package roll

import (
	"context"
	"testing"

	"tidal/node/api"
	"tidal/roll/clusterview"
	"tidal/roll/plans"
)

// Only a restart resets its count of crashes. Without one, the repaired cluster would stay degraded.
func TestRollbackRestartsANodeThatHasCrashedRepeatedly(t *testing.T) {
	old := api.Program{SHA256: "old"}
	binaries := api.Programs{Incarnation: api.Incarnation{Node: "a", Start: 9, Suffix: 1}, Running: old, Installed: &old}
	r := &Runner{
		Plan:         &plans.Plan{Options: plans.Options{Binary: "old", Undoes: 1}},
		capabilities: Capabilities{Programs: func(context.Context, string) (api.Programs, error) { return binaries, nil }},
	}
	for _, crashing := range []bool{false, true} {
		node := &clusterview.Node{ID: "a", Incarnation: binaries.Incarnation.String(), Crashing: crashing}
		if isSkipped := r.isBackAlready(t.Context(), node); isSkipped == crashing {
			t.Errorf("the node has crashed repeatedly: %t; it is skipped: %t", crashing, isSkipped)
		}
	}
}
