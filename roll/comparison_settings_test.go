package roll_test

import (
	"context"
	"errors"
	"strings"
	"testing"
	"testing/synctest"

	"tidal/node/api"
	"tidal/roll"
	"tidal/roll/checks"
	"tidal/roll/internal/facts"
	"tidal/roll/plans"
)

// clusterWithSettings is a fakeCluster whose nodes have the page that a function returns. It runs under the cluster's lock.
type clusterWithSettings struct {
	*fakeCluster

	pageOf func(node string, hasRestarted bool) facts.Page
}

func (c *clusterWithSettings) Capabilities() roll.Capabilities {
	return roll.Capabilities{Settings: func(_ context.Context, node string) []facts.Page {
		c.mu.Lock()
		defer c.mu.Unlock()
		return []facts.Page{c.pageOf(node, c.starts[node] > 1)}
	}}
}

func changingSettings(before, after facts.Page) *clusterWithSettings {
	return &clusterWithSettings{fakeCluster: newFakeCluster(), pageOf: func(_ string, hasRestarted bool) facts.Page {
		if hasRestarted {
			return after
		}
		return before
	}}
}

func (c *clusterWithSettings) roll(t *testing.T, acceptsLoss bool, changes ...string) error {
	t.Helper()
	defer c.next()
	_, err := c.run(t, plans.Options{Changes: changes}, func(r *roll.Runner) {
		r.System = c
		r.AcceptLoss = acceptsLoss
	})
	return err
}

func pageWith(version string, settings ...facts.Setting) facts.Page {
	return facts.Page{Kind: "settings", Version: version, Settings: settings}
}

func limitAt(value string) facts.Setting { return facts.Setting{Name: "limit", Value: value} }

func TestChangedSettingPausesTheRollAtTheFirstNodeUntilItIsAccepted(t *testing.T) {
	before := pageWith("1.0.0", limitAt("SECRET1"))
	for why, after := range map[string]facts.Page{
		"limit":                       pageWith("1.0.1", limitAt("SECRET2")),
		"limit (removed)":             pageWith("1.0.0"),
		"other (added)":               pageWith("1.0.0", limitAt("SECRET1"), facts.Setting{Name: "other"}),
		"settings (unreadable: shut)": {Kind: "settings", Err: errors.New("shut")},
	} {
		synctest.Test(t, func(t *testing.T) {
			c := changingSettings(before, after)
			c.notes = func(action api.RollAction, change api.RollChange) error {
				if strings.Contains(string(change.Data), "SECRET") {
					t.Errorf("the journal has a value: %s", change.Data)
				}
				return change.Check(action)
			}

			wantPause(t, c.roll(t, true), "node b is back, but runs with other settings: "+why, "--accept-loss")
			wantPause(t, c.roll(t, false), "node b is back, but runs with other settings", "--accept-loss")
			c.wantTouched(t, "b")

			if err := c.roll(t, true); err != nil {
				t.Fatalf("%s: after the change was accepted: %v", why, err)
			}
			c.wantTouched(t, "b", "c", "a")
		})
	}
}

func TestNamedChangeCoversNoOtherSetting(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		before := pageWith("1", limitAt("1"), facts.Setting{Name: "digest", Value: "1", IsDigest: true})
		after := pageWith("1", limitAt("2"), facts.Setting{Name: "digest", Value: "2", IsDigest: true})
		if err := changingSettings(before, after).roll(t, false, "limit"); err != nil {
			t.Fatal(err)
		}

		wantPause(t, changingSettings(before, after).roll(t, false, "other"), "other settings: limit", "`--change limit`")
	})
}

func TestUpgradeExcusesOnlyWhatItMayHaveDone(t *testing.T) {
	given := facts.Setting{Name: "given", Value: "1", Origin: facts.OriginOperator}
	synctest.Test(t, func(t *testing.T) {
		before := pageWith("1.0.0", limitAt("1"), given)
		if err := changingSettings(before, pageWith("1.1.0", limitAt("2"), given, facts.Setting{Name: "new"})).roll(t, false); err != nil {
			t.Fatal(err)
		}

		wantPause(t, changingSettings(before, pageWith("1.1.0", limitAt("1"))).roll(t, false), "given (removed)", "")
	})
}

func TestSettingThatIsChangedOnAllRunningNodesPausesNothing(t *testing.T) {
	for valueOnOthers, pauses := range map[string]bool{"2": false, "3": true} {
		synctest.Test(t, func(t *testing.T) {
			c := &clusterWithSettings{fakeCluster: newFakeCluster()}
			c.pageOf = func(_ string, hasRestarted bool) facts.Page {
				switch {
				case hasRestarted:
					return pageWith("1", limitAt("2"))
				case c.starts["b"] > 1:
					return pageWith("1", limitAt(valueOnOthers))
				}
				return pageWith("1", limitAt("1"))
			}

			err := c.roll(t, false)
			if pauses {
				wantPause(t, err, "node b is back, but runs with other settings", "")
			} else if err != nil {
				t.Fatal(err)
			}
		})
	}
}

func TestChangeOutlastsAnAbortUntilItIsUndoneOrNamed(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		before := pageWith("1", limitAt("1"))
		c := changingSettings(before, pageWith("1", limitAt("2")))
		wantPause(t, c.roll(t, false), "limit", "")

		whole := &plans.Plan{Nodes: []plans.Planned{{Node: "b"}, {Node: "c"}, {Node: "a"}}}
		losses, err := roll.EarlierLosses(t.Context(), rollList{}.with(t, whole, api.RollAborted, c.fakeCluster.roll.Nodes), c)
		if err != nil || len(checks.Blocked(roll.CheckEarlierLosses(whole, losses))) == 0 {
			t.Fatalf("after the abort, a new roll meets %+v, %v", losses, err)
		}

		whole.Options.Changes = []string{"limit"}
		if found := roll.CheckEarlierLosses(whole, losses); len(found) > 0 {
			t.Errorf("a roll that names the change meets %+v", found)
		}

		c.pageOf = func(string, bool) facts.Page { return before }
		if err = c.roll(t, false); err != nil {
			t.Errorf("after the change was undone: %v", err)
		}
	})
}

func TestNamedChangeCoversTheFactsThatDependOnIt(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := changingFacts(setOf(facts.Fact{Kind: "features", Name: "its log", Settings: "save appendonly"}), setOf())
		if _, err := c.run(t, plans.Options{Changes: []string{"appendonly"}}, func(r *roll.Runner) { r.System = c }); err != nil {
			t.Fatal(err)
		}
	})
}
