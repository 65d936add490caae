package roll_test

import (
	"context"
	"errors"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"tidal/node/api"
	"tidal/roll"
	"tidal/roll/checks"
	"tidal/roll/clusterview"
	"tidal/roll/plans"
	"tidal/roll/remote"
)

// The link between a and c passes four of five probes, which is enough for both checks before a stop.
func TestLinkThatPassesNowAndThenApprovesNoStop(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cluster := newFakeCluster()
		_, err := cluster.run(t, plans.Options{Only: []string{"b"}}, func(*roll.Runner) {
			views := 0
			cluster.views = func(s *fakeCluster) error {
				s.nodeLocked("a").Unreached = nil
				if s.last() != "" && views%5 == 0 {
					s.nodeLocked("a").Unreached = []string{"c"}
				}
				if s.last() != "" {
					views++
				}
				return nil
			}
		})
		if err == nil || !strings.Contains(err.Error(), "check links blocks node b") {
			t.Errorf("the roll ended with: %v", err)
		}
		cluster.wantTouched(t)
	})
}

func TestRefusalsBesideAClosedTableAreNotBlamedOnTheRelease(t *testing.T) {
	for code, blamesTable := range map[api.Code]bool{api.CodeNotReady: true, api.CodeNoOwner: false} {
		synctest.Test(t, func(t *testing.T) {
			cluster := newFakeCluster()
			table := &cluster.view.Tables[0]
			table.Closed = true
			results := checks.BeforeStop(cluster.view, checks.Question{Nodes: []string{"b"}})
			warnsOfTable := func(c checks.Check) bool {
				return c.Level == checks.Warn && strings.Contains(c.Detail, "closed table "+table.Name)
			}
			if !slices.ContainsFunc(results, warnsOfTable) {
				t.Errorf("the checks do not warn: %+v", results)
			}

			cluster.restarts = func(s *fakeCluster, _ string) error {
				s.counts["a"] = api.RequestCounts{Answered: 3, Refused: map[api.Code]uint64{code: 3}}
				return nil
			}
			_, err := cluster.run(t, plans.Options{}, nil)
			trouble, isPaused := errors.AsType[*roll.TroubleError](err)
			if !isPaused {
				t.Fatalf("the roll ended with: %v", err)
			}
			if strings.Contains(trouble.Hint, "table "+table.Name) != blamesTable {
				t.Errorf("after refusals with %s, the hint is: %s", code, trouble.Hint)
			}
		})
	}
}

func TestRollPausesSoonIfTheRestartCommandFailsAndTheOldProcessServes(t *testing.T) {
	const stall = 5 * time.Minute
	for _, tc := range []struct {
		name       string
		commandErr error
		reboots    bool
		wantedWait time.Duration
	}{
		{"a refused login", &remote.CommandError{Command: "ssh", Err: errors.New("exit status 255")}, false, 30 * time.Second},
		{"a command that succeeds", nil, false, stall},
		{"a reboot", &remote.CommandError{Command: "ssh", Err: errors.New("exit status 255")}, true, stall},
	} {
		synctest.Test(t, func(t *testing.T) {
			cluster := newFakeCluster()
			cluster.restarts = func(s *fakeCluster, id string) error {
				delete(s.away, id)
				s.nodeLocked(id).Incarnation = id + ".1.00000001"
				return tc.commandErr
			}

			began := time.Now()
			_, err := cluster.run(t, plans.Options{Stall: stall}, func(r *roll.Runner) {
				r.Plan.Kind = clusterview.KindGeneric
				if tc.reboots {
					r.AroundReboot = func(_ context.Context, _ clusterview.Node, _ roll.Hold, reboot func() error) error { return reboot() }
				}
			})
			if waited := time.Since(began); (waited - tc.wantedWait).Abs() > 5*time.Second {
				t.Errorf("after %s, the roll paused after %v, want %v", tc.name, waited, tc.wantedWait)
			}
			trouble, isPaused := errors.AsType[*roll.TroubleError](err)
			if !isPaused || strings.Contains(trouble.Hint, "mend the restart command") != (tc.wantedWait < stall) {
				t.Errorf("after %s, the roll ended with: %+v", tc.name, trouble)
			}
		})
	}
}
