package roll_test

import (
	"context"
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"tidal/roll"
	"tidal/roll/clusterview"
	"tidal/roll/plans"
)

func TestSwitchoverDoesNotAwaitASkippedNodeThatWasNotReady(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cluster := newFakeCluster()
		cluster.view.Kind = clusterview.KindGeneric
		cluster.view.Quorum = 1
		cluster.nodeLocked("c").Wrong = []string{"it does not stream"}

		switchOver := func(_ context.Context, leader, successor string, _ roll.Hold) error {
			cluster.mu.Lock()
			defer cluster.mu.Unlock()
			cluster.nodeLocked(successor).Role, cluster.nodeLocked(leader).Role = clusterview.RoleLeader, cluster.nodeLocked(successor).Role
			return nil
		}

		options := plans.Options{Switchover: &plans.Switchover{To: "b"}, Only: []string{"a"}, Skip: []string{"c"}}
		_, err := cluster.run(t, options, func(r *roll.Runner) {
			r.Plan.Profile = "patroni"
			r.System = capableCluster{cluster, roll.Capabilities{SwitchOver: switchOver}}
		})
		if err != nil {
			t.Error(err)
		}
		cluster.wantTouched(t)
	})
}

func TestRouteThatFailedBeforeAHandoverDoesNotCountAgainstTheSuccessor(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cluster := &handingOver{fakeCluster: newFakeCluster()}
		var outageEnds time.Time
		route := withRoute(func() string {
			cluster.mu.Lock()
			defer cluster.mu.Unlock()
			if time.Now().Before(outageEnds) {
				return "no server"
			}
			return ""
		})

		hasHandedOver := false
		cluster.before = func() {
			cluster.mu.Lock()
			outageEnds = time.Now().Add(15 * time.Second)
			cluster.mu.Unlock()
			<-time.After(2 * time.Second)
		}
		cluster.during = func(ctx context.Context) error {
			hasHandedOver = true
			if err := cluster.watcher.AwaitService(ctx, "", time.Now(), 5*time.Second); err != nil {
				t.Errorf("the successor is blamed: %v", err)
			}
			return nil
		}

		_, err := cluster.run(t, plans.Options{MaxRefusals: 1000}, func(r *roll.Runner) {
			r.System = cluster
			route(r)
		})
		if !hasHandedOver {
			t.Errorf("the roll has ended without a handover: %v", err)
		}
	})
}

func TestSwitchoverPausesAtOnceIfAThirdNodeIsElected(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cluster := newFakeCluster()
		cluster.view.Kind = clusterview.KindGeneric
		cluster.view.Quorum = 1

		electC := func(_ context.Context, leader, _ string, _ roll.Hold) error {
			cluster.mu.Lock()
			defer cluster.mu.Unlock()
			cluster.nodeLocked(leader).Role = cluster.nodeLocked("c").Role
			cluster.nodeLocked("c").Role = clusterview.RoleLeader
			return nil
		}

		began := time.Now()
		options := plans.Options{Switchover: &plans.Switchover{To: "b"}, Only: []string{"a"}, Stall: time.Hour}
		_, err := cluster.run(t, options, func(r *roll.Runner) {
			r.Plan.Profile = "patroni"
			r.System = capableCluster{cluster, roll.Capabilities{SwitchOver: electC}}
		})
		if !strings.Contains(fmt.Sprint(err), "node b has not taken over, and node c leads instead") || time.Since(began) > time.Minute {
			t.Errorf("after %s, the error is %v", time.Since(began), err)
		}
	})
}
