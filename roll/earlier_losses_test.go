package roll_test

import (
	"context"
	"encoding/json"
	"strings"
	"testing"
	"testing/synctest"

	"tidal/node/api"
	"tidal/roll"
	"tidal/roll/checks"
	"tidal/roll/plans"
)

// rollList is a journal whose rolls have the ids 1, 2 and so on.
type rollList []api.Roll

func (l rollList) Roll(_ context.Context, id uint64) (api.Roll, error) {
	if id == 0 {
		id = uint64(len(l))
	}
	return l[id-1], nil
}

func (l rollList) with(t *testing.T, plan *plans.Plan, status api.RollStatus, nodes []api.RollNode) rollList {
	t.Helper()
	stored, err := json.Marshal(plan)
	if err != nil {
		t.Fatal(err)
	}
	return append(l, api.Roll{ID: uint64(len(l) + 1), Status: status, Plan: stored, Nodes: nodes})
}

func TestLossOutlastsAnAbortAndARepairUntilItIsMendedOrAccepted(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := changingFacts(setOf(user("ops"), user("app")), setOf(user("ops")))
		_, err := c.roll(t, false)
		wantPause(t, err, "has lost the user app", "")

		lossesIn := func(history rollList) []roll.EarlierLoss {
			losses, unreadable := roll.EarlierLosses(t.Context(), history, c)
			if unreadable != nil {
				t.Fatal(unreadable)
			}
			return losses
		}

		whole := &plans.Plan{Nodes: []plans.Planned{{Node: "b"}, {Node: "c"}, {Node: "a"}}}
		history := rollList{}.with(t, whole, api.RollAborted, c.fakeCluster.roll.Nodes)
		losses := lossesIn(history)
		if len(losses) != 1 || losses[0].Node != "b" || !strings.HasSuffix(losses[0].Text, "the user app") {
			t.Fatalf("after the abort, the losses are %+v", losses)
		}

		repair := &plans.Plan{Nodes: []plans.Planned{{Node: "b"}}}
		repair.Checks = roll.CheckEarlierLosses(repair, losses)
		if len(checks.Blocked(repair.Checks)) > 0 || len(checks.Blocked(roll.CheckEarlierLosses(whole, losses))) == 0 {
			t.Error("the loss must block a roll of all nodes, and none of the node that has it")
		}

		history = history.with(t, repair, api.RollDone, nil)
		if len(lossesIn(history)) != 1 {
			t.Error("a restart that has mended nothing hides the loss")
		}
		if len(lossesIn(history.with(t, &plans.Plan{}, api.RollDone, nil))) > 0 {
			t.Error("the loss outlasts its acceptance")
		}

		// The user ops was not lost, so its removal is the operator's own business.
		c.factsOf = changingFacts(setOf(), setOf(user("app"))).factsOf
		losses = lossesIn(history)
		if len(losses) > 0 {
			t.Errorf("after the user is back, the losses are %+v", losses)
		}
	})
}
