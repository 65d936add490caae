package recipe_test

import (
	"context"
	"testing"

	"tidal/node/api"
	"tidal/roll"
	"tidal/roll/clusterview"
	"tidal/roll/plans"
)

func TestOldOperatorCannotWriteJournalAfterTakeover(t *testing.T) {
	t.Parallel()
	_, s := newFakeCluster(t)
	o := newOperator(t, s)
	o.begin(t, plans.Options{})
	first := o.runner.Roll
	note := func(epoch uint64) api.Code {
		_, err := o.journal.ChangeRoll(t.Context(), api.RollNote, first.ID, api.RollChange{Epoch: epoch, Node: "n1", State: string(roll.StateCheck)})
		return api.CodeOf(err)
	}
	if code := note(first.Epoch); code != "" {
		t.Fatalf("its holder is answered %s", code)
	}
	taken, err := o.journal.ChangeRoll(t.Context(), api.RollTake, first.ID, api.RollChange{Epoch: first.Epoch, By: "bob", Force: true})
	if err != nil || taken.Epoch != first.Epoch+1 {
		t.Fatalf("%+v, %v", taken, err)
	}
	if code := note(first.Epoch); code != api.CodeStaleEpoch {
		t.Errorf("the previous holder gets %q", code)
	}
	unlocked, err := o.journal.ChangeRoll(t.Context(), api.RollUnlock, first.ID, api.RollChange{By: "eve"})
	if err != nil || unlocked.Epoch != taken.Epoch+1 || unlocked.Status != api.RollAborted {
		t.Errorf("unlocked it is %+v, %v", unlocked, err)
	}
	if code := note(taken.Epoch); code != api.CodeStaleEpoch {
		t.Errorf("after it was unlocked its holder is answered %q", code)
	}
}

// Such a system knows nothing of epochs, so it would obey.
func TestOperatorThatHasLostTheLockRunsNoCommand(t *testing.T) {
	t.Parallel()
	p, s := newFakeCluster(t)
	o := newOperator(t, s)
	o.cluster.Holds = func(context.Context, roll.Hold) error { return &api.Error{Code: api.CodeStaleEpoch} }
	node := clusterview.Node{ID: "n1"}

	_, drainErr := o.cluster.Drain(t.Context(), node.ID, roll.Hold{})
	for step, err := range map[string]error{
		"drain":   drainErr,
		"restart": o.cluster.Restart(t.Context(), node, roll.Hold{}),
		"reboot":  o.cluster.AroundReboot(t.Context(), node, roll.Hold{}, func() error { return nil }),
		"undrain": o.cluster.Undrain(t.Context(), node.ID, roll.Hold{}),
	} {
		if api.CodeOf(err) != api.CodeStaleEpoch {
			t.Errorf("the %s ends with %v", step, err)
		}
	}
	p.ran(t, "")
}
