package reports

import (
	"regexp"
	"strings"
	"testing"

	"tidal/roll/clusterview"
	"tidal/roll/plans"
)

func TestReportSaysWhatItsCountIsWorth(t *testing.T) {
	inPlace := plans.Options{Driver: plans.DriverInPlace}
	busy := Report{Requests: 1}
	for _, tc := range []struct {
		report  Report
		options plans.Options
		pattern string
	}{
		{busy, inPlace, "^$"},
		{Report{}, inPlace, "^no client sent a request.*`tidal bench`[^\n]*$"},
		{Report{Nodes: []NodeReport{{Unknown: neverAnswered}}}, inPlace, "^no request was counted"},
		{busy, plans.Options{Driver: plans.DriverExec, Preset: plans.PresetReboot}, "^this driver closes.*cannot count refused connections"},
		{busy, plans.Options{Driver: plans.DriverExec, Preset: plans.PresetSystemd}, "unless tidal.socket.*cannot count refused connections"},
		{busy, plans.Options{Driver: plans.DriverKubernetes}, "^this driver closes"},
		{Report{}, plans.Options{Driver: plans.DriverManual}, "^no client.*\nthis driver may close"},
		{
			Report{Requests: 1, Nodes: []NodeReport{{Node: "a", UnusedConnections: 2}, {Node: "b"}, {Node: "c", UnusedConnections: 1}}},
			inPlace, "^node a closed 2 unused connections, and node c closed 1 unused connection\\. .*not counted$",
		},
		{Report{Kind: clusterview.KindGeneric}, plans.Options{Driver: clusterview.KindGeneric}, "^$"},
	} {
		tc.report.noteCaveats(&tc.options)
		got := strings.Join(tc.report.Caveats, "\n")
		if !regexp.MustCompile(tc.pattern).MatchString(got) {
			t.Errorf("with the driver %s, the caveats are %q, want %q", tc.options.Driver, got, tc.pattern)
		}
	}
}
