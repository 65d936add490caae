package roll_test

import (
	"context"
	"errors"
	"slices"
	"strings"
	"testing"
	"testing/synctest"

	"tidal/roll"
	"tidal/roll/clusterview"
	"tidal/roll/plans"
)

// dependentCluster is a neighbour of one node, whose lock is in the rolled cluster.
type dependentCluster struct {
	roll.System // A watch calls only the methods below.

	node              clusterview.Node
	profile           string
	viewErr, storeErr error
}

func newDependentCluster() *dependentCluster {
	return &dependentCluster{node: clusterview.Node{ID: "x", Role: clusterview.RoleLeader, Incarnation: "1"}}
}

func (d *dependentCluster) View(context.Context) (*clusterview.View, error) {
	return &clusterview.View{Profile: d.profile, Nodes: []clusterview.Node{d.node}}, d.viewErr
}

func (d *dependentCluster) Capabilities() roll.Capabilities {
	return roll.Capabilities{AwaitStoreContact: d.awaitStoreContact}
}

func (d *dependentCluster) awaitStoreContact(context.Context, string) (bool, error) {
	return true, d.storeErr
}

func TestRollPausesWhenANeighbourLosesItsLeader(t *testing.T) {
	for why, fault := range map[string]func(*dependentCluster){
		"it shows no leader":      func(d *dependentCluster) { d.node.Role = clusterview.RoleFollower },
		"no leader that is ready": func(d *dependentCluster) { d.node.Wrong = []string{"it is no primary"} },
		"it cannot be asked":      func(d *dependentCluster) { d.viewErr = errors.New("refused") },
		"its node x is cut off":   func(d *dependentCluster) { d.storeErr = errors.New("is cut off") },
		"a failover or a restart": func(d *dependentCluster) { d.node.Incarnation = "2" },
	} {
		for _, restarted := range [][]string{{"b"}, {"b", "c", "a"}} {
			synctest.Test(t, func(t *testing.T) {
				rolled := newFakeCluster()
				neighbour := newDependentCluster()
				_, err := rolled.run(t, plans.Options{}, func(r *roll.Runner) {
					r.Watched = map[string]roll.System{"pg": neighbour}
					r.After = func(_ context.Context, node string) error {
						if node == restarted[len(restarted)-1] {
							fault(neighbour)
						}
						return nil
					}
				})

				wantPause(t, err, why, "tidal status --cluster pg")
				rolled.wantTouched(t, restarted...)
			})
		}
	}
}

func TestNeighbourThatHadNoLeaderOnlyGetsAWarning(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		rolled := newFakeCluster()
		watched := map[string]roll.System{
			"healthy":    newDependentCluster(),
			"leaderless": &dependentCluster{node: clusterview.Node{ID: "x"}},
			"silent":     &dependentCluster{viewErr: errors.New("refused")},
		}
		if _, err := rolled.run(t, plans.Options{}, func(r *roll.Runner) { r.Watched = watched }); err != nil {
			t.Fatal(err)
		}

		for name := range watched {
			hasWarning := slices.ContainsFunc(rolled.events, func(e roll.Event) bool { return strings.HasPrefix(e.Note, "warning: cluster "+name) })
			if hasWarning == (name == "healthy") {
				t.Errorf("cluster %s has a warning: %t", name, hasWarning)
			}
		}
	})
}

func TestOnlyPatroniWaitsForTheLeaderOfItsEtcd(t *testing.T) {
	for _, test := range []struct {
		rolled, neighbour string
		mayStop           bool
	}{
		{rolled: "patroni", neighbour: "etcd"},
		{rolled: "etcd", neighbour: "patroni", mayStop: true},
		{rolled: "patroni", neighbour: "valkey", mayStop: true},
	} {
		synctest.Test(t, func(t *testing.T) {
			rolled := newFakeCluster()
			leaderless := &dependentCluster{profile: test.neighbour, node: clusterview.Node{ID: "x"}}
			_, err := rolled.run(t, plans.Options{}, func(r *roll.Runner) {
				r.Plan.Profile = test.rolled
				r.Watched = map[string]roll.System{"other": leaderless}
			})
			if (err == nil) != test.mayStop || (len(rolled.touched) > 0) != test.mayStop {
				t.Errorf("%+v: the roll has restarted %v: %v", test, rolled.touched, err)
			}
		})
	}
}
