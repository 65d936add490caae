package rolling

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"path/filepath"
	"strings"
	"testing"

	"tidal/cmd/tidal/internal/console"
	"tidal/node/api"
	"tidal/node/kit/fault"
	"tidal/roll"
	"tidal/roll/contexts"
	"tidal/roll/recipe"
)

// undrainingCluster is a cluster whose Undrain always succeeds.
type undrainingCluster struct{ tidalCluster }

func (undrainingCluster) Undrain(context.Context, string, roll.Hold) error { return nil }

// rollPausedWith returns a session with a roll that paused after three refused requests.
func rollPausedWith(t *testing.T, format string) (*Session, api.Roll, *bytes.Buffer) {
	t.Helper()
	f, err := recipe.OpenFile(filepath.Join(t.TempDir(), "rolls.json"))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(f.Close)
	report, err := json.Marshal(roll.Report{Event: "report", Roll: 1, Epoch: 1, Status: "paused", Requests: 40, Refused: 3, Nodes: []roll.NodeReport{{Node: "a", Refused: 3}}})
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
	var out bytes.Buffer
	a := &console.App{Stdout: &out, Stderr: t.Output()}
	return &Session{app: a, invocation: Invocation{Format: format}, journal: f, cluster: undrainingCluster{tidalCluster{app: a}}}, r, &out
}

// TestAbortKeepsTheReport: aborting a paused roll keeps its figures.
func TestAbortKeepsTheReport(t *testing.T) {
	w, r, _ := rollPausedWith(t, console.FormatTable)
	if err := w.undo(t.Context(), r); err != nil {
		t.Fatal(err)
	}
	r, err := w.journal.Roll(t.Context(), 1)
	if err != nil {
		t.Fatal(err)
	}
	var report roll.Report
	if err = json.Unmarshal(r.Report, &report); err != nil {
		t.Fatalf("the roll is %+v: %v", r, err)
	}
	if report.Refused != 3 || report.Status != "aborted" || report.Why != r.Why || report.Epoch != 2 || report.Nodes[0].Unknown != "" {
		t.Errorf("the report is %+v", report)
	}
}

// A resumed roll does not show the report of its last pause as its own,
// in any output.
func TestResumedRollHidesReportOfLastPause(t *testing.T) {
	for _, format := range []string{console.FormatTable, console.FormatJSON} {
		w, r, out := rollPausedWith(t, format)
		reports := func() bool { return strings.Contains(strings.ToLower(out.String()), "p99") }
		if err := w.Show(t.Context(), 0); err != nil || !reports() {
			t.Errorf("paused it is shown as %s, %v", out, err)
		}
		if _, err := w.journal.ChangeRoll(t.Context(), api.RollTake, 1, api.RollChange{Epoch: 1, By: "bob"}); err != nil {
			t.Fatal(err)
		}
		out.Reset()
		if err := w.Show(t.Context(), 0); err != nil || reports() || strings.Contains(out.String(), "paused") {
			t.Errorf("resumed it is shown as %s, %v", out, err)
		}
		r, err := w.journal.ChangeRoll(t.Context(), api.RollUnlock, 1, api.RollChange{By: "eve", Why: "unlocked by eve"})
		if err != nil {
			t.Fatal(err)
		}
		out.Reset()
		if err = w.reportEnd(&r); fault.CodeOf(err) != fault.Aborted {
			t.Errorf("watched it ends with %v", err)
		}
		if format == console.FormatJSON {
			var last roll.Report
			if err = json.Unmarshal(out.Bytes(), &last); err != nil || last.Status != "aborted" || last.Refused != 3 || !strings.Contains(last.Nodes[0].Unknown, "from the last pause to epoch 3") {
				t.Errorf("unlocked its last line is %s, %v", out, err)
			}
		}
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
