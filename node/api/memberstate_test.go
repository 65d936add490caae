package api_test

import (
	"testing"

	"tidal/node/api"
)

func TestCutOffNodeDoesNotCountAsJoining(t *testing.T) {
	silent := api.Member{Node: "a", Silent: new(int64(9000))}
	for phase, want := range map[string]api.MemberState{"serving": api.MemberNotReady, "start": api.MemberJoining} {
		if v := new(api.Overview).View(&silent, &api.LocalStatus{Phase: phase}, ""); v.State != want {
			t.Errorf("in phase %s the node is %s: %s", phase, v.State, v.Why)
		}
	}
}
