package commands_test

import (
	"strings"
	"testing"
	"unicode/utf8"

	"golang.org/x/sys/unix"

	"tidal/cmd/tidal/e2e/harness/rig"
	"tidal/cmd/tidal/e2e/tier"
)

// printedAt80Columns runs a command on a narrow terminal, and returns what it has printed.
func printedAt80Columns(t *testing.T, c *rig.Cluster, line string) string {
	t.Helper()
	x := newTerminal(t)
	if err := unix.IoctlSetWinsize(int(x.slave.Fd()), unix.TIOCSWINSZ, &unix.Winsize{Col: 80, Row: 24}); err != nil {
		t.Fatal(err)
	}
	command := append([]string{"/bin/sh", "-c", `"$@"; echo the command has ended`, "sh", rig.Binary(t)}, strings.Fields(line)...)
	x.run(nil, nil, c.AsAdmin(command...)...)
	x.sees(0, "the command has ended")
	return x.text(0)
}

func TestStatusNodeListAndPlanFitATerminalOf80Columns(t *testing.T) {
	tier.SkipBelow(t, tier.Smoke)
	t.Parallel()
	c := rig.NewCluster(t, rig.Options{})
	c.StartAll(t)
	c.CreateTables(t, 1)
	expectFit := func(command, phrase string) {
		t.Helper()
		printed := printedAt80Columns(t, c, command)
		if !strings.Contains(printed, phrase) {
			t.Errorf("tidal %s does not print %q:\n%s", command, phrase, printed)
		}
		for line := range strings.SplitSeq(printed, "\r\n") {
			if utf8.RuneCountInString(line) > 80 {
				t.Errorf("tidal %s prints a line that wraps: %s", command, line)
			}
		}
	}
	for _, command := range []string{"status", "node list", "roll --dry-run"} {
		expectFit(command, "VERSION")
		wide := printedAt80Columns(t, c, command+" -o wide")
		if !strings.Contains(wide, "BOOT ID") {
			t.Errorf("tidal %s -o wide leaves out a column:\n%s", command, wide)
		}
	}
	c.Nodes[2].Kill()
	c.AwaitDown(t, c.Nodes[2])
	expectFit("status", "tidal: degraded")
	expectFit("node list", "REASON")
}
