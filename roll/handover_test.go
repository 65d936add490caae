package roll_test

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"testing/synctest"

	"tidal/roll"
	"tidal/roll/internal/system"
	"tidal/roll/plans"
	"tidal/roll/reports"
)

// handingOver is a cluster whose node a hands over to b, as a built-in profile would.
type handingOver struct {
	*fakeCluster

	watcher system.HandoverWatcher
	// before is called ahead of the first hook. It may be nil.
	before func()
	// during is called between the hooks, once.
	during func(ctx context.Context) error
}

func (h *handingOver) Capabilities() roll.Capabilities {
	return roll.Capabilities{WatchHandovers: func(watcher system.HandoverWatcher) { h.watcher = watcher }}
}

func (h *handingOver) Drain(ctx context.Context, id string, hold roll.Hold) (int, error) {
	if during := h.during; id == "a" && during != nil {
		h.during = nil
		if h.before != nil {
			h.before()
		}
		err := h.watcher.BeforeHandover(ctx, "a", "b")
		if err == nil {
			err = cmp.Or(during(ctx), h.watcher.AfterHandover(ctx, "a", "b", true))
		}
		if err != nil {
			return 0, &roll.TroubleError{Why: err.Error()}
		}
	}
	return h.fakeCluster.Drain(ctx, id, hold)
}

func (h *handingOver) recordOfLeader() roll.HandoverRecord {
	h.mu.Lock()
	defer h.mu.Unlock()
	for _, n := range h.roll.Nodes {
		if n.Node == "a" {
			return roll.HandoverOf(n.Data)
		}
	}
	return roll.HandoverRecord{}
}

func TestHookAfterAHandoverRunsUntilItHasSucceeded(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cluster := &handingOver{fakeCluster: newFakeCluster()}
		var whileHeld roll.HandoverRecord
		cluster.during = func(ctx context.Context) error {
			err := cluster.watcher.RecordHold(ctx, "a", true)
			whileHeld = cluster.recordOfLeader()
			cluster.watcher.ReportHold(&reports.Hold{TotalMS: 1800})
			cluster.watcher.ReportHold(&reports.Hold{TotalMS: 1700})
			return err
		}

		var calls []string
		hookFailure := errors.New("no balancer")
		withHooks := func(r *roll.Runner) {
			r.System = cluster
			r.BeforeHandover = func(_ context.Context, node, successor string) error {
				calls = append(calls, "before "+node+" "+successor)
				return nil
			}
			r.AfterHandover = func(_ context.Context, node, successor string, isDone bool) error {
				calls = append(calls, fmt.Sprint("after ", node, " ", successor, " ", isDone))
				return hookFailure
			}
		}

		_, err := cluster.run(t, plans.Options{}, withHooks)
		cluster.wantTouched(t, "b", "c")
		if err == nil || !strings.HasPrefix(err.Error(), "the hook after the handover of node a: no balancer") {
			t.Errorf("the first run has ended with %v", err)
		}
		if want := (roll.HandoverRecord{Successor: "b", AwaitsHook: true, HoldsPoolers: true}); whileHeld != want {
			t.Errorf("during the hold, the journal has %+v", whileHeld)
		}

		hookFailure = nil
		report, err := cluster.run(t, plans.Options{}, withHooks)
		if err != nil {
			t.Fatal(err)
		}
		if report.LongestHold == nil || report.LongestHold.TotalMS != 1800 {
			t.Errorf("the report has the hold %+v", report.LongestHold)
		}
		if want := []string{"before a b", "after a b true", "after a b false"}; !slices.Equal(calls, want) {
			t.Errorf("the hooks have run as %q", calls)
		}
		if left := cluster.recordOfLeader(); left != (roll.HandoverRecord{}) {
			t.Errorf("the journal still has %+v", left)
		}
	})
}
