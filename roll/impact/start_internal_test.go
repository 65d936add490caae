package impact

import (
	"errors"
	"testing"

	"tidal/node/api"
	"tidal/roll/checks"
	"tidal/roll/plans"
)

func TestFailedStartBlocksOnlyIfNothingCanMendIt(t *testing.T) {
	refusal := func(cause api.Cause, message string) error {
		return &api.Error{Code: api.CodeCheckFailed, Cause: cause, Message: message}
	}
	movedData := refusal(api.CauseConfigMismatch, "node.data is /volume2")
	unknownKey := refusal(api.CauseUnknownKey, "in other words")
	inPlace := plans.Options{Driver: plans.DriverInPlace}
	preset := plans.Options{Driver: plans.DriverExec, Preset: plans.PresetSystemd}
	kubernetes := plans.Options{Driver: plans.DriverKubernetes}
	for _, tc := range []struct {
		name    string
		err     error
		options plans.Options
		want    checks.Level
	}{
		{"a safe drain", movedData, plans.Options{}, checks.Block},
		{"in place", movedData, inPlace, checks.Block},
		{"a preset", movedData, preset, checks.Block},
		{"Kubernetes", movedData, kubernetes, checks.Block},
		{"an own command", movedData, plans.Options{Driver: plans.DriverExec, Command: "move {node}"}, checks.Warn},
		{"by hand", movedData, plans.Options{Driver: plans.DriverManual}, checks.Warn},
		{"before a hook", movedData, plans.Options{Driver: plans.DriverInPlace, HookBefore: "deliver"}, checks.Warn},
		{"an intended change", movedData, plans.Options{Driver: plans.DriverKubernetes, AllowConfigChange: true}, checks.Warn},
		{"a misspelt key", unknownKey, preset, checks.Block},
		{"a key of the next image", unknownKey, kubernetes, checks.Warn},
		{"a key of the next package", unknownKey, plans.Options{Driver: plans.DriverExec, Preset: plans.PresetPatch, Version: "2"}, checks.Warn},
		{"a path that reads like another cause", refusal(api.CauseCannotStart, "/unknown key is missing"), kubernetes, checks.Block},
		{"a busy machine", refusal(api.CauseCheckTimeout, "in other words"), inPlace, checks.Warn},
		{"no answer", errors.New("connection refused"), inPlace, checks.Warn},
	} {
		check := judgeStart([]startFailure{{node: "a", err: tc.err}}, tc.options)
		if check.Level != tc.want {
			t.Errorf("%s: the check is %+v, want %s", tc.name, check, tc.want)
		}
	}
}

func TestRestartWarnsOfAnotherBinaryUnlessTheRollNamesItsRelease(t *testing.T) {
	running := api.Program{SHA256: "new", Release: api.Release{Version: "2"}}
	older := api.Program{SHA256: "old", Release: api.Release{Version: "1"}}
	for _, tc := range []struct {
		installed *api.Program
		options   plans.Options
		want      string
	}{
		{&older, plans.Options{}, "runs 2, and will start the installed 1"},
		{&older, plans.Options{Version: "1"}, ""},
		{&older, plans.Options{Binary: "new"}, ""},
		{&running, plans.Options{}, ""},
		{nil, plans.Options{}, ""},
	} {
		if got := unrequestedChange(&api.Programs{Running: running, Installed: tc.installed}, tc.options); got != tc.want {
			t.Errorf("with %+v installed and %+v, the change is %q", tc.installed, tc.options, got)
		}
	}
}
