package operate

import (
	"context"
	"encoding/json"
	"slices"
	"testing"

	"tidal/node/api"
	"tidal/roll/plans"
)

// rolledBefore is a journal of rolls to binaries, oldest first.
type rolledBefore struct {
	Journal

	plans   []plans.Options
	aborted uint64 // all other rolls are done
}

func (j rolledBefore) brief(id uint64) api.Roll {
	if id == j.aborted {
		return api.Roll{ID: id, Status: api.RollAborted}
	}
	return api.Roll{ID: id, Status: api.RollDone}
}

func (j rolledBefore) Rolls(context.Context) ([]api.Roll, error) {
	var out []api.Roll
	for i := range slices.Backward(j.plans) {
		out = append(out, j.brief(uint64(i+1)))
	}
	return out, nil
}

func (j rolledBefore) Roll(_ context.Context, id uint64) (api.Roll, error) {
	text, err := json.Marshal(plans.Plan{Options: j.plans[id-1], Nodes: []plans.Planned{{Node: "a"}}})
	r := j.brief(id)
	r.Plan = text
	return r, err
}

// A second rollback continues an incomplete one, and reverses a complete one.
func TestSecondRollbackContinuesOrReversesTheFirst(t *testing.T) {
	up, back, again := plans.Options{Binary: "new"}, plans.Options{Binary: "old", Back: true}, plans.Options{Binary: "new", Back: true}
	for _, x := range []struct {
		name string
		did  []plans.Options
		runs [3]string
		want string // the binary that the nodes to be rolled run
	}{
		{"an upgrade", []plans.Options{up}, [3]string{"new", "new", "new"}, "new"},
		{"an upgrade in the middle", []plans.Options{up, {}}, [3]string{"new", "old", "old"}, "new"},
		{"a way back", []plans.Options{up, back}, [3]string{"old", "old", "old"}, "old"},
		{"a way back in the middle", []plans.Options{up, back}, [3]string{"old", "new", "new"}, "new"},
		{"a way back that did nothing", []plans.Options{up, back}, [3]string{"new", "new", "new"}, "new"},
		{"the way back of a way back, in the middle", []plans.Options{up, back, again}, [3]string{"new", "old", "old"}, "new"},
		{"the way back of a way back", []plans.Options{up, back, again}, [3]string{"new", "new", "new"}, "new"},
	} {
		all := map[string]api.Programs{}
		for i, sum := range x.runs {
			all[string(rune('a'+i))] = api.Programs{Running: api.Program{SHA256: sum}}
		}
		p, err := (&Session{Journal: rolledBefore{plans: x.did}}).lastUpgrade(t.Context(), all)
		if err != nil || p.Options.Binary != x.want {
			t.Errorf("after %s: %+v, %v; want nodes that run %s to be rolled", x.name, p, err, x.want)
		}
	}
}

func TestRollbackNeverLeadsToTheBinaryOfAFailedUpgrade(t *testing.T) {
	journal := rolledBefore{plans: []plans.Options{{Binary: "new"}, {Binary: "old", Back: true, Undoes: 1}}, aborted: 1}
	answers := map[string]api.Programs{"a": {Running: api.Program{SHA256: "old"}}}
	if last, err := (&Session{Journal: journal}).lastUpgrade(t.Context(), answers); err != nil || last.id != 1 {
		t.Errorf("it would undo roll %d: %v", last.id, err)
	}
}

// The command may die between the failure of an upgrade and the start of its rollback.
func TestResumeContinuesWithTheRollbackAfterAFailure(t *testing.T) {
	const automatic = `{"options":{"rollback_on_failure":true}}`
	for _, x := range []struct {
		plan, report string
		status       api.RollStatus
		owes         bool
	}{
		{automatic, `{"failed":true}`, api.RollPaused, true},
		{automatic, `{"failed":true}`, api.RollRunning, true},
		{automatic, `{"failed":true,"goes_back":true}`, api.RollAborted, true},
		{automatic, `{"failed":true}`, api.RollAborted, false},
		{automatic, `{}`, api.RollPaused, false},
		{`{}`, `{"failed":true}`, api.RollPaused, false},
		{`{"options":{"rollback_on_failure":true,"undoes":1}}`, `{"failed":true}`, api.RollPaused, false},
	} {
		if got := owesRollback(&api.Roll{Status: x.status, Plan: []byte(x.plan), Report: []byte(x.report)}); got != x.owes {
			t.Errorf("%+v: got %t", x, got)
		}
	}
}

func TestRollbackDoesNotSkipAnUpgradeThatWasInstalledByHand(t *testing.T) {
	journal := rolledBefore{plans: []plans.Options{{Binary: "second", Version: "v2"}, {Version: "v3"}}}
	for version, refused := range map[string]bool{"v2": false, "v3": true} {
		answers := map[string]api.Programs{"a": {Running: api.Program{Release: api.Release{Version: version}}}}
		if _, err := (&Session{Journal: journal}).lastUpgrade(t.Context(), answers); (err != nil) != refused {
			t.Errorf("a node runs %s: %v", version, err)
		}
	}
}

func TestRollbackWaitsOnlyForNodesThatMayRunTheNewBinary(t *testing.T) {
	last := upgrade{
		Plan:    &plans.Plan{Options: plans.Options{Binary: "new"}, Nodes: []plans.Planned{{Node: "stopped"}, {Node: "drained"}, {Node: "waiting"}, {Node: "ahead", Binary: "new"}}},
		journal: []api.RollNode{{Node: "stopped", State: "stop"}, {Node: "drained", State: "drain"}},
	}
	for id, want := range map[string]bool{"stopped": true, "ahead": true, "joined": true, "drained": false, "waiting": false} {
		if last.reached(id) != want {
			t.Errorf("node %s: want %t", id, want)
		}
	}
}

func TestRollbackReachesAnUnfinishedUpgradeBehindAFailedFix(t *testing.T) {
	upgrades := []plans.Options{{Binary: "bad"}, {Binary: "fix"}}
	for _, tc := range []struct {
		otherNodeRuns string
		aborted       uint64
		want          uint64
	}{
		{"old", 1, 1},
		{"old", 2, 2},
		{"bad", 1, 2},
		{"fix", 1, 2},
	} {
		way := pendingRollback{Session: &Session{Journal: rolledBefore{plans: upgrades, aborted: tc.aborted}}}
		answers := map[string]api.Programs{
			"a": {Running: api.Program{SHA256: "bad"}},
			"b": {Running: api.Program{SHA256: tc.otherNodeRuns}},
		}
		got, err := way.earlierUnfinishedUpgrade(t.Context(), upgrade{Plan: &plans.Plan{Options: upgrades[1]}, id: 2}, answers)
		if err != nil || got.id != tc.want {
			t.Errorf("%+v: it would undo roll %d: %v", tc, got.id, err)
		}
	}
}
