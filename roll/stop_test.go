package roll_test

import (
	"context"
	"errors"
	"strings"
	"testing"
	"testing/synctest"

	"tidal/node/api"
	"tidal/roll"
	"tidal/roll/clusterview"
	"tidal/roll/plans"
)

// unknownRoutes is a cluster whose peers cannot be asked where they route requests.
type unknownRoutes struct{ *fakeCluster }

func (unknownRoutes) Routes(context.Context, string) ([]string, error) {
	return nil, errors.New("the peers are unknown")
}

// expiringClaims is a driver that finds the claim expired, so many times.
type expiringClaims struct {
	*fakeCluster

	times int
}

func (d *expiringClaims) Restart(ctx context.Context, n clusterview.Node, h roll.Hold) error {
	if d.times > 0 {
		d.times--
		return &api.Error{Code: api.CodeClaimed}
	}
	return d.fakeCluster.Restart(ctx, n, h)
}

func TestNoNodeStopsWhileARequestBeforeItsStopKeepsFailing(t *testing.T) {
	for why, fault := range map[string]func(*fakeCluster, *roll.Runner){
		"the peers are unknown": func(s *fakeCluster, r *roll.Runner) { r.System = unknownRoutes{s} },
		"was not stopped in 4 attempts": func(s *fakeCluster, r *roll.Runner) {
			r.Driver = &expiringClaims{fakeCluster: s, times: 4}
		},
		"the condition gave no answer for node b": func(_ *fakeCluster, r *roll.Runner) { r.Plan.Options.If = "exit 2" },
	} {
		synctest.Test(t, func(t *testing.T) {
			s := newFakeCluster()

			_, err := s.run(t, plans.Options{}, func(r *roll.Runner) { fault(s, r) })
			wantPause(t, err, why, "")
			s.wantTouched(t)
		})
	}
}

// The node may have taken tables again since its claim expired.
func TestNodeWhoseClaimHasExpiredIsCheckedAndDrainedAgain(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newFakeCluster()
		driver := &expiringClaims{fakeCluster: s, times: 1}

		_, err := s.run(t, plans.Options{Only: []string{"b"}}, func(r *roll.Runner) { r.Driver = driver })
		steps := strings.Join(s.journal, ", ")
		if err != nil || !strings.Contains(steps, "b stop, b check, b claim") {
			t.Errorf("the steps are %s, and the error is %v", steps, err)
		}
	})
}

// The budget and the quorums would allow the next stop, but the roll may have caused the crash.
func TestNoFurtherNodeStopsWhileAFinishedOneIsDown(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newFakeCluster()
		s.view.Kind = clusterview.KindGeneric
		s.view.Quorum = 1
		s.view.Tables = nil
		s.views = func(s *fakeCluster) error {
			if s.last() == "b done" {
				s.nodeLocked("b").Silent = "connection refused"
			}
			return nil
		}

		_, err := s.run(t, plans.Options{Only: []string{"b", "c"}}, func(r *roll.Runner) { r.Plan.Options.MaxUnavailable = 2 })
		wantPause(t, err, "node b is down since the roll finished it", "")
		s.wantTouched(t, "b")
	})
}

func TestNoFurtherNodeStopsUntilTheRestartedOneIsKnownToBeWell(t *testing.T) {
	for why, fault := range map[string]func(*fakeCluster, *roll.Runner){
		"its running binary is unknown": func(_ *fakeCluster, r *roll.Runner) {
			r.Plan.Options.Binary = "new"
			running := func(context.Context, string) (string, error) { return "", errors.New("no answer") }
			r.System = capableCluster{r.System, roll.Capabilities{Running: running}}
		},
		"the hook after node b": func(_ *fakeCluster, r *roll.Runner) {
			r.After = func(context.Context, string) error { return errors.New("the smoke test failed") }
		},
		"waited for node b to catch up and be ready": func(s *fakeCluster, _ *roll.Runner) {
			s.restarts = func(s *fakeCluster, _ string) error {
				s.view.Tables[0].Replicas[1].Level = false // This is the replica of node b.
				return nil
			}
		},
	} {
		synctest.Test(t, func(t *testing.T) {
			s := newFakeCluster()

			_, err := s.run(t, plans.Options{}, func(r *roll.Runner) { fault(s, r) })
			wantPause(t, err, why, "")
			s.wantTouched(t, "b")
		})
	}
}
