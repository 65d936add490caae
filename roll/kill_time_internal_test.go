package roll

import (
	"strings"
	"testing"

	"tidal/roll/internal/machine"
)

// fixedShell runs its own command in place of ssh.
type fixedShell struct {
	nodeShell

	command string
}

func (s fixedShell) Fill(string) (string, error) { return s.nodeShell.Fill(s.command) }

func TestShortStopTimeoutBlocksPlan(t *testing.T) {
	nodes := []Node{{ID: "a", Address: "https://a:1"}, {ID: "b", Address: "https://b:1"}}
	for ask, want := range map[string]struct {
		level Level
		text  string
	}{
		"echo 1min 30s": {OK, "at least 22s"},
		"echo infinity": {OK, "at least 22s"},
		"test {host} = a && echo 22s || echo 21.999s": {Block, "systemd would kill b after 21.999s"},
		"echo 0":                          {Block, "not a systemd duration"},
		"true":                            {Block, "is there a unit tidal?"},
		"echo unit not found >&2; exit 4": {Block, "exit status 4: unit not found"},
	} {
		reach := func(n Node) machine.Machine { return machine.New(fixedShell{nodeShell{node: n}, ask}) }
		if c := checkKillTime(t.Context(), nodes, reach); c.Level != want.level || !strings.Contains(c.Detail, want.text) || (c.Hint == "") != (c.Level == OK) {
			t.Errorf("%s: %+v", ask, c)
		}
	}
	if c := CheckKillTime(t.Context(), &Exec{Command: "service tidal restart"}, nodes); c.Level != Warn || !strings.Contains(c.Detail, "22s") {
		t.Errorf("a custom command: %+v", c)
	}
}
