package operate

import (
	"context"
	"encoding/json"
	"errors"
	"path/filepath"
	"testing"
	"testing/synctest"
	"time"

	"tidal/node/api"
	"tidal/node/kit/fault"
	"tidal/roll"
	"tidal/roll/contexts"
	"tidal/roll/recipe"
	"tidal/roll/reports"
)

// undrainingCluster is a cluster whose Undrain always succeeds.
type undrainingCluster struct{ storeCluster }

func (undrainingCluster) Undrain(context.Context, string, roll.Hold) error { return nil }

// rollPausedWith returns a session with a roll that paused after three refused requests.
func rollPausedWith(t *testing.T) (*Session, api.Roll) {
	t.Helper()
	f, err := recipe.OpenFile(filepath.Join(t.TempDir(), "rolls.json"))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(f.Close)
	report, err := json.Marshal(reports.Report{Event: "report", Roll: 1, Epoch: 1, Status: "paused", Requests: 40, Refused: 3, Nodes: []reports.NodeReport{{Node: "a", Refused: 3}}})
	if err != nil {
		t.Fatal(err)
	}
	var r api.Roll
	for _, x := range []struct {
		a api.RollAction
		c api.RollChange
	}{
		{api.RollStart, api.RollChange{By: "ann", Data: json.RawMessage(`{"nodes":[{"node":"a"}]}`)}},
		{api.RollEnd, api.RollChange{Epoch: 1, Status: api.RollPaused, Why: "3 were refused", Data: report}},
	} {
		if r, err = f.ChangeRoll(t.Context(), x.a, 1, x.c); err != nil {
			t.Fatal(err)
		}
	}
	return &Session{Caller: Caller{Display: onlyNotes{}}, Journal: f, cluster: undrainingCluster{}}, r
}

// TestAbortKeepsTheReport: aborting a paused roll keeps its figures.
func TestAbortKeepsTheReport(t *testing.T) {
	w, r := rollPausedWith(t)
	if err := w.undo(t.Context(), r); err != nil {
		t.Fatal(err)
	}
	r, err := w.Journal.Roll(t.Context(), 1)
	if err != nil {
		t.Fatal(err)
	}
	var report reports.Report
	if err = json.Unmarshal(r.Report, &report); err != nil {
		t.Fatalf("the roll is %+v: %v", r, err)
	}
	if report.Refused != 3 || report.Status != "aborted" || report.Why != r.Why || report.Epoch != 2 || report.Nodes[0].Unknown != "" {
		t.Errorf("the report is %+v", report)
	}
}

// A roll whose end was not recorded keeps its exit code, and has a hint
// about the lock.
func TestUnrecordedEndKeepsExitCodeAndHintsAtLock(t *testing.T) {
	untold := &roll.UntoldError{Err: errors.New("no quorum"), Hint: "resume it"}
	for _, tc := range []struct {
		err  error
		code fault.Code
	}{{untold, fault.Failed}, {errors.Join(roll.ErrAborted, untold), fault.Aborted}, {errors.Join(&roll.TroubleError{Why: "stuck", Hint: untold.Hint}, untold), fault.Paused}} {
		err := rollError(1, tc.err)
		if fault.CodeOf(err) != tc.code || contexts.HintOf(err) != untold.Hint {
			t.Errorf("%v ends with %d, and the hint %q", err, fault.CodeOf(err), contexts.HintOf(err))
		}
	}
}

// onlyNotes is a Display that discards notes, and is asked for nothing else.
type onlyNotes struct{ Display }

func (onlyNotes) Notef(string, ...any) {}

// silentCluster never answers an undrain.
type silentCluster struct{ storeCluster }

func (silentCluster) Undrain(ctx context.Context, _ string, _ roll.Hold) error {
	<-ctx.Done()
	return ctx.Err()
}

func TestAbortDoesNotWaitForANodeThatIsDown(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx, cancel := context.WithTimeout(t.Context(), 5*time.Second)
		defer cancel()
		w := &Session{Caller: Caller{Display: onlyNotes{}}, cluster: silentCluster{}}
		w.releaseClaims(ctx, &api.Roll{Nodes: []api.RollNode{{Node: "a"}}}, "ann")
		if ctx.Err() != nil {
			t.Error("the abort has waited for the node")
		}
	})
}
