package roll_test

import (
	"context"
	"encoding/json"
	"errors"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"tidal/node/api"
	"tidal/roll"
	"tidal/roll/plans"
)

// liveChange is a change that every node can apply without a restart.
type liveChange struct {
	apply   func() error // It may be nil.
	applied []string
	undone  []string
}

func (c *liveChange) ApplyLive(_ context.Context, node string) (bool, error) {
	c.applied = append(c.applied, node)
	if c.apply == nil {
		return true, nil
	}
	return true, c.apply()
}

func (c *liveChange) Undo(_ context.Context, node string, _ bool) string {
	if !slices.Contains(c.applied, node) {
		return ""
	}
	c.undone = append(c.undone, node)
	return "it is undone"
}

func (*liveChange) BeforeRestart(context.Context, string) error { return nil }

func (*liveChange) AfterRestart(context.Context, string) error { return nil }

func (*liveChange) RepairsProbes() bool { return false }

func (c *liveChange) attach(r *roll.Runner) { r.Change = c }

func TestFailedChangeIsUndoneAndReachesNoFurtherNode(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		change := &liveChange{apply: func() error { return errors.New("the reload failed") }}

		_, err := newFakeCluster().run(t, plans.Options{}, change.attach)
		wantPause(t, err, "the reload failed; it is undone", "")
		if !slices.Equal(change.applied, []string{"b"}) || !slices.Equal(change.undone, []string{"b"}) {
			t.Errorf("the change was applied to %v, and undone on %v", change.applied, change.undone)
		}
	})
}

func TestChangeIsNotAppliedAfterTheLockWasLost(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newFakeCluster()
		s.notes = refuseNote(roll.StateCheck, &api.Error{Code: api.CodeStaleEpoch})
		change := &liveChange{}

		_, err := s.run(t, plans.Options{}, change.attach)
		if !errors.Is(err, roll.ErrTaken) || len(change.applied) > 0 {
			t.Errorf("the change was applied to %v, and the error is %v", change.applied, err)
		}
	})
}

func TestChangeThatCostsRequestsReachesNoFurtherNode(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newFakeCluster()
		change := &liveChange{apply: func() error {
			s.meets(1, 1)
			<-time.After(time.Minute) // The runner reads the counts meanwhile.
			return nil
		}}

		_, err := s.run(t, plans.Options{}, change.attach)
		wantPause(t, err, "requests were refused", "")
		if len(change.applied) != 1 {
			t.Errorf("the change was applied to %v", change.applied)
		}
	})
}

// A reload would call the node done, although it may be drained or stopped.
func TestResumedChangeFinishesARestartThatWasBegun(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newFakeCluster()
		s.roll.Nodes = []api.RollNode{{Node: "b", State: string(roll.StateStop), Data: json.RawMessage(`{"before":"b.1.00000001"}`)}}
		change := &liveChange{}

		if _, err := s.run(t, plans.Options{Only: []string{"b"}}, change.attach); err != nil {
			t.Fatal(err)
		}
		s.wantTouched(t, "b")
	})
}

// restartingChange needs the restart of every node.
type restartingChange struct {
	liveChange

	installed []string
}

func (*restartingChange) ApplyLive(context.Context, string) (bool, error) { return false, nil }

func (c *restartingChange) BeforeRestart(_ context.Context, node string) error {
	c.installed = append(c.installed, node)
	return nil
}

func TestFailedHookOfTheOperatorPreventsTheInstallation(t *testing.T) {
	for hookErr, wantInstalled := range map[error]bool{nil: true, errors.New("not now"): false} {
		synctest.Test(t, func(t *testing.T) {
			change := &restartingChange{}
			_, err := newFakeCluster().run(t, plans.Options{}, func(r *roll.Runner) {
				r.Change = change
				r.Before = func(context.Context, string) error { return hookErr }
			})

			isBlamedOnHook := err != nil && strings.Contains(err.Error(), "not now")
			if isInstalled := len(change.installed) > 0; isInstalled != wantInstalled || isBlamedOnHook == wantInstalled {
				t.Errorf("after a hook with the result %v, the change is installed on %v, and the roll ends with %v", hookErr, change.installed, err)
			}
		})
	}
}
