package roll

import (
	"io"
	"strings"
	"testing"

	"tidal/cmd/tidal/internal/console"
	"tidal/roll/canary"
	"tidal/roll/reports"
)

// Scripts read the last line of a report, so the caveats must come before it.
func TestReportPrintsItsCaveatsBeforeTheLastLine(t *testing.T) {
	var notes strings.Builder
	out := &printer{App: console.App{Stdout: io.Discard, Stderr: &notes}}
	report := reports.Report{Roll: 1, Status: "done", Caveats: []string{"no client sent a request"}}
	if err := out.printReport(&report); err != nil {
		t.Fatal(err)
	}
	const want = "note: no client sent a request\nroll 1 is done: 0 of 0 requests were refused\n"
	if notes.String() != want {
		t.Errorf("the report ends with\n%swant\n%s", &notes, want)
	}
}

func TestLastLineOfAReportLeadsWithTheResultOnTheApplicationsRoute(t *testing.T) {
	report := reports.Report{Roll: 1, Status: "done", Refused: 1, Canary: &canary.Report{During: canary.Phase{Attempts: 168, Failed: 1}}}
	const ofCanary = "roll 1 is done: 1 of 168 attempts of the canary failed"
	if got := lastLineOfReport(&report); got != ofCanary {
		t.Errorf("without a route, the line is %q", got)
	}

	report.Route = &canary.Report{Address: "pooler:6432", During: canary.Phase{Attempts: 336, SlowestMS: 1900}}
	report.LongestHold = &reports.Hold{Pooler: "pooler:6432", TotalMS: 1850, TransactionsMS: 20, SystemMS: 1500, RouteMS: 130, TidalMS: 200}
	var notes strings.Builder
	out := &printer{App: console.App{Stdout: io.Discard, Stderr: &notes}}
	if err := out.printCanary(&report); err != nil {
		t.Fatal(err)
	}

	const want = `clients of pooler:6432 waited up to 1.85 s: 0.02 s for their own transactions, 1.50 s for Patroni, 0.13 s for the route, and 0.20 s for tidal
Patroni took longest, and no setting shortens a switchover of this length
roll 1 is done: 0 of 336 attempts failed on the applications' route, and the slowest took 1.9 s; past that route, 1 of 168 attempts of the canary failed
`
	if !strings.HasSuffix(notes.String(), want) {
		t.Errorf("with a route, the report ends with\n%s", &notes)
	}
}

func TestLastLineOfAReportLeavesDroppedConnectionsOpen(t *testing.T) {
	var notes strings.Builder
	out := &printer{App: console.App{Stdout: io.Discard, Stderr: &notes}}
	if err := out.printReport(&reports.Report{Roll: 1, Status: "done", Dropped: 2}); err != nil {
		t.Fatal(err)
	}
	if !strings.HasSuffix(notes.String(), "; it is unknown whether requests failed on 2 dropped connections\n") {
		t.Errorf("the report ends with\n%s", &notes)
	}
}
