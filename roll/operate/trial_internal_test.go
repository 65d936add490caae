package operate

import (
	"context"
	"testing"

	"tidal/node/api"
	"tidal/node/rules/trial"
	"tidal/roll/checks"
	"tidal/roll/plans"
)

func TestTrialIsOKOnlyWithAWayBack(t *testing.T) {
	for name, x := range map[string]struct {
		files    api.Programs
		next     api.NextStart
		checkErr error
		isSafe   bool
	}{
		"the running binary is installed": {files: having("old", "old", ""), isSafe: true},
		"the trial is repeated":           {files: having("new", "old", ""), next: api.NextStart{Differs: true}, isSafe: true},
		"the new binary is installed":     {files: having("new", "new", "")},
		"a third binary is installed":     {files: having("old", "third", ""), next: api.NextStart{Differs: true}},
		"the file has a new key":          {files: having("old", "old", ""), next: api.NextStart{Problem: "unknown key"}},
		"the check did not finish":        {files: having("old", "old", ""), checkErr: context.DeadlineExceeded},
	} {
		if obstacle := trialObstacle(&x.files, "new", x.next, x.checkErr); (obstacle == "") != x.isSafe {
			t.Errorf("%s: the obstacle is %q", name, obstacle)
		}
	}
}

func TestPlanRefusesARollbackOnFailureThatItCannotPromise(t *testing.T) {
	for promises, want := range map[bool]checks.Level{false: checks.Warn, true: checks.Block} {
		options := plans.Options{Driver: plans.DriverInPlace, Binary: "new", RollbackOnFailure: promises}
		levels := map[string]checks.Level{}
		for _, check := range upgradeTo(t, &machine{installed: &api.Program{SHA256: "new"}}, options) {
			levels[check.Name] = check.Level
		}
		if levels[checks.Trial] != want {
			t.Errorf("with --rollback-on-failure=%t, the checks are %v", promises, levels)
		}
	}
}

func TestAbortConfirmsOnlyTrialsThatAreKnownNotToHaveFailed(t *testing.T) {
	paused := &api.Roll{ID: 2, Nodes: []api.RollNode{{Node: "a", Data: []byte(`{"trial":{"roll":2,"patience":1}}`)}, {Node: "b"}}}
	for name, x := range map[string]struct {
		answers  map[string]api.Programs
		confirms bool
	}{
		"it runs":             {map[string]api.Programs{"a": {}}, true},
		"it was rebooted":     {map[string]api.Programs{"a": {FailedTrial: &api.FailedTrial{Roll: 2, Why: trial.StoppedBySignal}}}, true},
		"it crashed long ago": {map[string]api.Programs{"a": {FailedTrial: &api.FailedTrial{Roll: 1}}}, true},
		"it has crashed":      {map[string]api.Programs{"a": {FailedTrial: &api.FailedTrial{Roll: 2}}}, false},
		"it is down":          {nil, false},
	} {
		if failure := trialFailure(paused, x.answers); (failure == "") != x.confirms {
			t.Errorf("%s: the failure is %q", name, failure)
		}
	}
}
