package operate

import (
	"context"
	"encoding/json"
	"maps"
	"slices"
	"testing"

	"tidal/node/api"
	"tidal/node/kit/fault"
	"tidal/roll"
	"tidal/roll/plans"
)

// having describes the files of a node by their hashes. An empty hash stands for a missing file.
func having(running, installed, previous string, staged ...string) api.Programs {
	binaries := api.Programs{Running: api.Program{SHA256: running}}
	if installed != "" {
		binaries.Installed = &api.Program{SHA256: installed}
	}
	if previous != "" {
		binaries.Previous = &api.Program{SHA256: previous}
	}
	for _, sum := range staged {
		binaries.Staged = append(binaries.Staged, api.Program{SHA256: sum})
	}
	return binaries
}

// upgradeOf returns a finished upgrade to a binary, of nodes that ran the given binaries.
func upgradeOf(id uint64, binary string, before map[string]string) upgrade {
	u := upgrade{Plan: &plans.Plan{Options: plans.Options{Binary: binary}}, id: id}
	for node, ran := range before {
		u.Nodes = append(u.Nodes, plans.Planned{Node: node, Binary: ran})
		u.journal = append(u.journal, api.RollNode{Node: node, State: string(roll.StateDone)})
	}
	return u
}

func TestNodeGoesBackOnlyToItsOwnFormerBinary(t *testing.T) {
	former := map[string]string{"a": "hotfix", "b": "old"}
	last := upgradeOf(1, "new", former)
	fallenBack := having("foreign", "foreign", "", "hotfix")
	fallenBack.FailedTrial = &api.FailedTrial{Roll: 1}

	for name, x := range map[string]struct {
		node  string
		files api.Programs
		want  string // a binary, or the reason for leaving the node out
	}{
		"an upgrade":                      {"a", having("new", "new", "hotfix"), "hotfix"},
		"a trial":                         {"a", having("new", "hotfix", "old"), "hotfix"},
		"a rollback on a shared path":     {"a", having("new", "hotfix", "new"), "hotfix"},
		"a replacement during the trial":  {"a", having("new", "foreign", "old", "hotfix"), "hotfix"},
		"a replacement without a copy":    {"a", having("new", "rebuilt", "old"), "rebuilt"},
		"a crash into a foreign binary":   {"a", fallenBack, "hotfix"},
		"a failed trial":                  {"a", having("hotfix", "hotfix", "old"), "hotfix"},
		"the loss of the former binary":   {"a", having("new", "new", "old"), skipCannotGoBack},
		"the loss of all files":           {"a", having("new", "", ""), skipCannotGoBack},
		"a change by hand":                {"a", having("foreign", "foreign", "hotfix"), skipOtherBinary},
		"a join with the new binary":      {"d", having("new", "new", ""), skipNoFormerBinary},
		"a forgotten upgrade":             {"d", having("new", "new", "old"), "old"},
		"a rollback from a failed binary": {"d", having("new", "new", "failed"), skipNoFormerBinary},
	} {
		way := chooseTargets(last, former, map[string]api.Programs{x.node: x.files})
		if got := way.targets[x.node].Binary + way.leftOut[x.node]; got != x.want {
			t.Errorf("after %s: %q, want %q", name, got, x.want)
		}
	}
}

func TestPlanOfARollbackHasEachNodesBinary(t *testing.T) {
	way := wayBack{
		targets: map[string]plans.Target{"a": {Binary: "patched"}, "b": {Binary: "old"}, "c": {Binary: "old"}},
		leftOut: map[string]string{"d": skipNoFormerBinary},
	}
	o := optionsToUndo(upgradeOf(1, "new", nil), way, plans.Options{})

	if o.Binary != "old" || o.TargetOf("a").Binary != "patched" || !slices.Equal(o.Skip, []string{"d"}) {
		t.Errorf("the options are %+v", o)
	}
}

func TestRollbackThatChangesNothingSucceedsOnlyIfAllAreBack(t *testing.T) {
	former := map[string]string{"a": "old", "b": "old"}
	last := upgradeOf(1, "new", former)
	for running, isBack := range map[string]bool{"old": true, "installed by hand": false, "new": false} {
		answers := map[string]api.Programs{"a": having(running, running, ""), "b": having("old", "old", "")}
		err := chooseTargets(last, former, answers).checkUseful(last, answers)
		if (err == nil) != isBack {
			t.Errorf("a node runs the binary %q: %v", running, err)
		}
	}
}

func TestAutomaticRollbackClaimsSuccessOnlyForAllChangedNodes(t *testing.T) {
	for reason, isComplete := range map[string]bool{skipNoFormerBinary: true, skipCannotGoBack: false} {
		err := rolledBackError(&plans.Plan{Nodes: []plans.Planned{{Node: "a", Skip: reason}}})
		if (fault.CodeOf(err) == fault.Aborted) != isComplete {
			t.Errorf("%s: %v", reason, err)
		}
	}
}

func TestRollbackThatHasLeftANodeOutFails(t *testing.T) {
	for reason, fails := range map[string]bool{skipNoFormerBinary: true, skipCannotGoBack: true, "excluded by --skip": false} {
		err := checkAllWentBack(&plans.Plan{Nodes: []plans.Planned{{Node: "a", Skip: reason}}})
		if (err != nil) != fails {
			t.Errorf("%s: %v", reason, err)
		}
	}
}

// oneUpgrade is a journal whose first roll is the given one.
type oneUpgrade struct {
	Journal

	first  upgrade
	report string
}

func (j oneUpgrade) Roll(context.Context, uint64) (api.Roll, error) {
	plan, err := json.Marshal(j.first.Plan)
	return api.Roll{ID: 1, Plan: plan, Nodes: j.first.journal, Report: []byte(j.report)}, err
}

func TestFormerBinaryPrecedesCanariesAndUnconfirmedTrials(t *testing.T) {
	for name, x := range map[string]struct{ firstBinary, firstReport, want string }{
		"a canary":             {"new", `{}`, "oldest"},
		"an unconfirmed trial": {"failed", `{"goes_back":true}`, "oldest"},
		"an earlier upgrade":   {"old", `{}`, "old"},
	} {
		journal := oneUpgrade{first: upgradeOf(1, x.firstBinary, map[string]string{"a": "oldest"}), report: x.firstReport}
		last := upgradeOf(2, "new", map[string]string{"a": x.firstBinary, "joined": "new"})

		got, err := (&Session{Journal: journal}).formerBinaries(t.Context(), last)
		if err != nil || !maps.Equal(got, map[string]string{"a": x.want}) {
			t.Errorf("after %s: %v, %v", name, got, err)
		}
	}
}

func TestFeatureLevelClosesTheWayBackOnlyIfNoFormerBinarySupportsIt(t *testing.T) {
	keeps := func(hash string, highestLevel uint64) api.Programs {
		return api.Programs{Previous: &api.Program{SHA256: hash, Release: api.Release{Levels: api.Levels{Min: 1, Max: highestLevel}}}}
	}
	former := map[string]string{"a": "old", "b": "hotfix"}
	for name, tc := range map[string]struct {
		answers  map[string]api.Programs
		isClosed bool
	}{
		"all lack the level": {map[string]api.Programs{"a": keeps("old", 4), "b": keeps("hotfix", 4)}, true},
		"one supports it":    {map[string]api.Programs{"a": keeps("old", 4), "b": keeps("hotfix", 5)}, false},
		"none is kept":       {map[string]api.Programs{"a": keeps("other", 4), "b": {}}, false},
	} {
		if isClosed := lackLevel(former, tc.answers, 5); isClosed != tc.isClosed {
			t.Errorf("%s: the way back is closed: %t", name, isClosed)
		}
	}
}
