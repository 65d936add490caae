package reports_test

import (
	"strings"
	"testing"

	"tidal/roll/reports"
)

func TestAdviceConcernsTheLargestPartOfAHold(t *testing.T) {
	for wanted, hold := range map[string]reports.Hold{
		"hook_after_handover": {TransactionsMS: 10, SystemMS: 1500, RouteMS: 4000, TidalMS: 200},
		"hold_drain_limit":    {TransactionsMS: 1900, SystemMS: 1500, RouteMS: 100, TidalMS: 200},
		"a slow login":        {TransactionsMS: 10, SystemMS: 1500, RouteMS: 100, TidalMS: 1600},
		"no setting":          {TransactionsMS: 10, SystemMS: 1500, RouteMS: 100, TidalMS: 200},
		"restore_command":     {TransactionsMS: 10, SystemMS: 6000, RouteMS: 100, TidalMS: 200},
	} {
		if advice := hold.Advice(); !strings.Contains(advice, wanted) {
			t.Errorf("the advice for %+v is %q, want %q", hold, advice, wanted)
		}
	}
}

func TestReportKeepsTheLongestHoldOfAllRuns(t *testing.T) {
	short, long := &reports.Hold{TotalMS: 1}, &reports.Hold{TotalMS: 2}

	for _, holds := range [][2]*reports.Hold{{short, long}, {long, short}, {nil, long}, {long, nil}} {
		earlier := reports.EarlierRuns{Report: &reports.Report{LongestHold: holds[0]}}
		report := reports.Report{LongestHold: holds[1]}
		earlier.AddTo(&report)

		if report.LongestHold != long {
			t.Errorf("of %v, the report has %v", holds, report.LongestHold)
		}
	}
}
