package overview

import (
	"strings"
	"testing"
	"time"

	"tidal/node/api"
	"tidal/node/internal/format/wire"
)

// findings returns the texts of the window's findings, and marks the planned ones with a minus.
func (c *fixed) findings() string {
	var texts []string
	for _, f := range c.takeSnapshot(time.Now()).window.Findings {
		if f.Planned {
			f.Text = "- " + f.Text
		}
		texts = append(texts, f.Text)
	}
	return strings.Join(texts, "\n")
}

func TestVoterIsBehindOnlyIfItLacksOldEntries(t *testing.T) {
	for name, tc := range map[string]struct {
		applied                      uint64
		learner, oneSample, promoted bool
		otherChange                  bool // the metadata has changed since the sample, but the table has not
		want                         string
	}{
		"heavy writes":  {applied: 60_000},
		"stuck":         {applied: 40_000, want: "node c is up to 60000 entries behind in 1 table"},
		"busy metadata": {applied: 40_000, otherChange: true, want: "node c is up to 60000 entries behind in 1 table"},
		"a copy":        {applied: 40_000, learner: true},
		"just promoted": {applied: 0, promoted: true},
		"no history":    {applied: 40_000, oneSample: true},
	} {
		c := manyTables(1)
		c.view.Tables[0].Replicas[2].Voter = !tc.learner
		older, newest := sampleAt(c.view, 50_000), sampleAt(c.view, 100_000)
		older.at = newest.at.Add(-rateWindow)
		newest.nodes["c"].all[0].applied = tc.applied
		c.samples.last = []*sample{older, newest}
		if tc.oneSample {
			c.samples.last = []*sample{newest}
		}
		if tc.promoted {
			c.view = new(*c.view)
			c.view.Tables = []*wire.Table{new(*c.view.Tables[0])}
		}
		if tc.otherChange {
			c.view = new(*c.view)
		}
		w := c.takeSnapshot(time.Now()).window
		if got := c.findings(); got != tc.want || w.LagUndecided != (tc.oneSample || tc.promoted) {
			t.Errorf("%s: %q, undecided: %v", name, got, w.LagUndecided)
		}
		if level, behind := *w.Nodes["a"].Lag, *w.Nodes["c"].Lag; level != 0 || behind != int64(100_000-tc.applied) {
			t.Errorf("%s: the lags are %d and %d", name, level, behind)
		}
	}
}

func TestZoneWhoseLossStopsAGroupIsAFinding(t *testing.T) {
	for _, tc := range []struct{ zones, voters, silent, want string }{
		{zones: ",,", voters: "abc"},
		{zones: "x,x,x", voters: "abc"},
		{zones: "x,y,z", voters: "abc"},
		{zones: "x,y,z", voters: "abc", silent: "c"},
		{zones: "x,y,z,x,y", voters: "abcde"},
		{"x,y,z,x,y", "abcde", "e", "the loss of zone x would stop the cluster"},
		{"x,y,z,x,x", "abcde", "", "the loss of zone x would stop the cluster"},
		{"x,x,y,z", "bcd", "", "the loss of zone x would stop 2 tables"},
		{"x,x,y", "abc", "", "- the loss of zone x would stop the cluster; add a third zone"},
	} {
		c := manyTables(2)
		c.silent, c.view.Members, c.view.Leases = tc.silent, nil, nil
		for i, zone := range strings.Split(tc.zones, ",") {
			node := "abcde"[i : i+1]
			c.view.Members = append(c.view.Members, wire.Member{Node: node, Zone: zone, Voter: strings.Contains(tc.voters, node)})
			c.view.Leases = append(c.view.Leases, wire.Lease{Incarnation: inc(node, 5)})
		}
		if got := c.findings(); got != tc.want {
			t.Errorf("%+v: %q", tc, got)
		}
	}
}

func TestUnfinishedProceduresArePlannedFindings(t *testing.T) {
	c := manyTables(1)
	c.view.Level, c.view.Rotation.Phase = 3, api.RotateSoak
	for i := range c.view.Members {
		if got := c.findings(); got != "- a rotation of the authority is in phase soak" {
			t.Errorf("with %d upgraded nodes: %q", i, got)
		}
		c.view.Members[i].Levels.Max = 4
	}
	c.view.Rotation.Phase = api.RotateDone
	if got := c.findings(); got != "- the upgrade to feature level 4 waits for `tidal cluster finalize`" {
		t.Errorf("after the upgrade: %q", got)
	}
}

func TestFinalizeIsNotSuggestedDuringARoll(t *testing.T) {
	c := manyTables(1)
	c.view.Level = 3
	for i := range c.view.Members {
		c.view.Members[i].Levels.Max = 4
	}
	c.view.Rolls = []*wire.Roll{{Status: api.RollPaused}}
	if got := c.findings(); got != "" {
		t.Error(got)
	}
}
