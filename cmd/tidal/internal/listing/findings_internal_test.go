package listing

import (
	"strings"
	"testing"

	"tidal/cmd/tidal/internal/console"
	"tidal/node/api"
	"tidal/node/kit/fault"
)

func TestEachFindingIsPrintedOnceOnALineOfItsOwn(t *testing.T) {
	var stderr strings.Builder
	a := console.App{Stderr: &stderr}
	problems := []string{"node c is down; start it", "node b is stale\n- forged"}

	// The last text is a part of a problem's, and must not be taken for that problem.
	NoteFindings(a, []api.Finding{{Text: problems[0]}, {Text: problems[1]}, {Text: "start it", Planned: true}}, problems)
	err := Verdict(a, "degraded", problems)
	a.ReportError(err)

	const want = "warning: start it\ntidal: degraded: 2 problems\n- node c is down; start it\n- node b is stale\\x0a- forged\n"
	if stderr.String() != want || fault.CodeOf(err) != fault.Degraded {
		t.Errorf("exit code %d, and:\n%s", fault.CodeOf(err), &stderr)
	}
	if got := Verdict(a, "degraded", problems[:1]).Error(); got != "degraded: "+problems[0] {
		t.Errorf("one problem reads %q", got)
	}
}

func TestOnlyATerminalGetsOtherHeadingsThanTheRelease(t *testing.T) {
	for isTerminal, want := range map[bool]string{false: "OWNER  PLACE  TERM", true: "OWNER  PREFERRED LEADER  TERM"} {
		var stdout strings.Builder
		a := console.App{Stdout: &stdout, PrintsToTerminal: isTerminal}
		if err := WriteTables(a, []api.Table{{Name: "t"}}); err != nil || !strings.Contains(stdout.String(), want) {
			t.Errorf("want %q; got %v and:\n%s", want, err, &stdout)
		}
	}
}
