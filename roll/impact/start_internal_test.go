package impact

import (
	"errors"
	"testing"

	"tidal/node/api"
	"tidal/roll"
)

func TestFailedStartBlocksOnlyIfNothingCanMendIt(t *testing.T) {
	refusal := func(cause api.Cause, message string) error {
		return &api.Error{Code: api.CodeCheckFailed, Cause: cause, Message: message}
	}
	movedData := refusal(api.CauseConfigMismatch, "node.data is /volume2")
	unknownKey := refusal(api.CauseUnknownKey, "in other words")
	inPlace := roll.Options{Driver: roll.DriverInPlace}
	preset := roll.Options{Driver: roll.DriverExec, Preset: roll.PresetSystemd}
	kubernetes := roll.Options{Driver: roll.DriverKubernetes}
	for _, tc := range []struct {
		name    string
		err     error
		options roll.Options
		want    roll.Level
	}{
		{"a safe drain", movedData, roll.Options{}, roll.Block},
		{"in place", movedData, inPlace, roll.Block},
		{"a preset", movedData, preset, roll.Block},
		{"Kubernetes", movedData, kubernetes, roll.Block},
		{"an own command", movedData, roll.Options{Driver: roll.DriverExec, Command: "move {node}"}, roll.Warn},
		{"by hand", movedData, roll.Options{Driver: roll.DriverManual}, roll.Warn},
		{"before a hook", movedData, roll.Options{Driver: roll.DriverInPlace, HookBefore: "deliver"}, roll.Warn},
		{"an intended change", movedData, roll.Options{Driver: roll.DriverKubernetes, AllowConfigChange: true}, roll.Warn},
		{"a misspelt key", unknownKey, preset, roll.Block},
		{"a key of the next image", unknownKey, kubernetes, roll.Warn},
		{"a key of the next package", unknownKey, roll.Options{Driver: roll.DriverExec, Preset: roll.PresetPatch, Version: "2"}, roll.Warn},
		{"a path that reads like another cause", refusal(api.CauseCannotStart, "/unknown key is missing"), kubernetes, roll.Block},
		{"a busy machine", refusal(api.CauseCheckTimeout, "in other words"), inPlace, roll.Warn},
		{"no answer", errors.New("connection refused"), inPlace, roll.Warn},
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
		options   roll.Options
		want      string
	}{
		{&older, roll.Options{}, "runs 2, and will start the installed 1"},
		{&older, roll.Options{Version: "1"}, ""},
		{&older, roll.Options{Binary: "new"}, ""},
		{&running, roll.Options{}, ""},
		{nil, roll.Options{}, ""},
	} {
		if got := unrequestedChange(&api.Programs{Running: running, Installed: tc.installed}, tc.options); got != tc.want {
			t.Errorf("with %+v installed and %+v, the change is %q", tc.installed, tc.options, got)
		}
	}
}
