package recipe_test

import (
	"context"
	"net/http"
	"strings"
	"testing"

	"tidal/node/api"
	"tidal/roll"
	"tidal/roll/clusterview"
)

// firstRun is node n1 before its first restart.
var firstRun = clusterview.Node{ID: "n1", Incarnation: "0"}

func alwaysHolds(context.Context, roll.Hold) error { return nil }

func wantError(t *testing.T, err error, text string) {
	t.Helper()
	if err == nil || !strings.Contains(err.Error(), text) {
		t.Errorf("got %v, want an error with %q", err, text)
	}
}

func TestMachineIsNotRebootedIfADrainFailsToStopItsNode(t *testing.T) {
	t.Parallel()
	p, s := newFakeCluster(t)
	s.Drain = "echo not now; exit 3"
	s.DrainStops = true
	s.Undrain = nil
	p.inBubble(t, s, func(t *testing.T, o *operator) {
		t.Helper()
		o.cluster.Holds = alwaysHolds

		err := o.cluster.AroundReboot(t.Context(), firstRun, roll.Hold{}, func() error {
			t.Error("the machine was rebooted")
			return nil
		})
		wantError(t, err, "its drain failed: exit 3: not now")
	})
}

func TestNodeThatItsDrainHasStoppedIsStartedAgainIfTheRebootIsRefused(t *testing.T) {
	t.Parallel()
	for outcome, restart := range map[string]string{
		"was started again":  "echo restart {node} >> {log}",
		"stays down: exit 3": "echo restart {node} >> {log}; exit 3",
	} {
		p, s := newFakeCluster(t)
		s.Restart = restart
		s.DrainStops = true
		s.Undrain = nil
		p.stopOnDrain()
		p.inBubble(t, s, func(t *testing.T, o *operator) {
			t.Helper()
			o.cluster.Holds = alwaysHolds
			refuseReboot := func() error { return &api.Error{Code: api.CodeCheckFailed, Message: "sudo needs a password"} }

			wantError(t, o.cluster.AroundReboot(t.Context(), firstRun, roll.Hold{}, refuseReboot), outcome)
		})
		p.ran(t, "drain n1", "restart n1")
	}
}

// The profile of etcd skips the handover unless such a variable says that the node leads.
func TestCommandDoesNotRunWithoutTheValueOfItsVariable(t *testing.T) {
	t.Parallel()
	p, s := newFakeCluster(t)
	leadsPage := strings.TrimSuffix(s.Ready.(string), "ready") + "leads"
	s.Drain = map[string]any{"command": s.Drain, "env": map[string]any{"LEADS": leadsPage}}
	p.play(func(_, what string) (int, string, bool) { return http.StatusBadGateway, "", what == "leads" })
	p.inBubble(t, s, func(t *testing.T, o *operator) {
		t.Helper()
		o.cluster.Holds = alwaysHolds

		_, err := o.cluster.Drain(t.Context(), "n1", roll.Hold{})
		wantError(t, err, "the value of $LEADS is not known")
	})
	p.ran(t, "")
}
