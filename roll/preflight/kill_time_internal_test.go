package preflight

import (
	"strings"
	"testing"

	"tidal/roll"
	"tidal/roll/checks"
	"tidal/roll/clusterview"
	"tidal/roll/internal/machine"
	"tidal/roll/remote"
)

func TestShortStopTimeoutBlocksPlan(t *testing.T) {
	nodes := []clusterview.Node{{ID: "a", Address: "https://a:1"}, {ID: "b", Address: "https://b:1"}}
	for ask, want := range map[string]struct {
		level checks.Level
		text  string
	}{
		"echo 1min 30s": {checks.OK, "at least 22s"},
		"echo infinity": {checks.OK, "at least 22s"},
		"test {host} = a && echo 22s || echo 21.999s": {checks.Block, "systemd would kill b after 21.999s"},
		"echo 0":                          {checks.Block, "not a systemd duration"},
		"true":                            {checks.Block, "is there a unit tidal?"},
		"echo unit not found >&2; exit 4": {checks.Block, "exit status 4: unit not found"},
	} {
		reach := func(n clusterview.Node) machine.Machine {
			// The shell runs its own command in place of ssh.
			line := strings.ReplaceAll(ask, "{host}", n.ID)
			return machine.New(machine.LocalShell{Placeholders: func(string) (string, error) { return line, nil }, Summarize: (*remote.CommandError).Exit})
		}
		if c := checkKillTime(t.Context(), nodes, reach); c.Level != want.level || !strings.Contains(c.Detail, want.text) || (c.Hint == "") != (c.Level == checks.OK) {
			t.Errorf("%s: %+v", ask, c)
		}
	}
	if c := CheckKillTime(t.Context(), &roll.Exec{Command: "service tidal restart"}, nodes); c.Level != checks.Warn || !strings.Contains(c.Detail, "22s") {
		t.Errorf("a custom command: %+v", c)
	}
}
