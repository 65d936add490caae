package roll

import (
	"bytes"
	"encoding/json"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"tidal/cmd/tidal/internal/console"
	"tidal/node/api"
	"tidal/node/kit/fault"
	"tidal/roll/operate"
	"tidal/roll/recipe"
	"tidal/roll/reports"
)

// journalWithPausedRoll returns a journal whose roll has paused after three refused requests.
func journalWithPausedRoll(t *testing.T) *recipe.File {
	t.Helper()
	journal, err := recipe.OpenFile(filepath.Join(t.TempDir(), "rolls.json"))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(journal.Close)

	begin := api.RollChange{By: "ann", Data: json.RawMessage(`{"nodes":[{"node":"a"}]}`)}
	if _, err = journal.ChangeRoll(t.Context(), api.RollStart, 1, begin); err != nil {
		t.Fatal(err)
	}

	report, err := json.Marshal(reports.Report{Event: "report", Roll: 1, Epoch: 1, Status: "paused", Requests: 40, Refused: 3, Nodes: []reports.NodeReport{{Node: "a", Refused: 3}}})
	if err != nil {
		t.Fatal(err)
	}
	pause := api.RollChange{Epoch: 1, Status: api.RollPaused, Why: "3 were refused", Data: report}
	if _, err = journal.ChangeRoll(t.Context(), api.RollEnd, 1, pause); err != nil {
		t.Fatal(err)
	}
	return journal
}

// A resumed roll does not show the report of its last pause as its own,
// in any output.
func TestResumedRollHidesReportOfLastPause(t *testing.T) {
	for _, format := range []string{console.FormatTable, console.FormatJSON} {
		var out bytes.Buffer
		journal := journalWithPausedRoll(t)
		w := &session{
			printer: &printer{App: console.App{Stdout: &out, Stderr: t.Output()}, printsJSON: format == console.FormatJSON},
			Session: &operate.Session{Journal: journal},
		}
		printsReport := func() bool { return strings.Contains(strings.ToLower(out.String()), "p99") }
		if err := w.printRoll(t.Context(), 0); err != nil || !printsReport() {
			t.Errorf("paused it is shown as %s, %v", &out, err)
		}
		if _, err := w.Journal.ChangeRoll(t.Context(), api.RollTake, 1, api.RollChange{Epoch: 1, By: "bob"}); err != nil {
			t.Fatal(err)
		}
		out.Reset()
		if err := w.printRoll(t.Context(), 0); err != nil || printsReport() || strings.Contains(out.String(), "paused") {
			t.Errorf("resumed it is shown as %s, %v", &out, err)
		}
		r, err := w.Journal.ChangeRoll(t.Context(), api.RollUnlock, 1, api.RollChange{By: "eve", Why: "unlocked by eve"})
		if err != nil {
			t.Fatal(err)
		}
		out.Reset()
		if err = w.reportEnd(&r); fault.CodeOf(err) != fault.Aborted {
			t.Errorf("watched it ends with %v", err)
		}
		if format == console.FormatJSON {
			var last reports.Report
			if err = json.Unmarshal(out.Bytes(), &last); err != nil || last.Status != "aborted" || last.Refused != 3 || !strings.Contains(last.Nodes[0].Unknown, "from the last pause until the roll was taken over") {
				t.Errorf("unlocked its last line is %s, %v", &out, err)
			}
		}
	}
}

// `roll watch` prints the steps of all nodes in order, each once.
func TestWatchPrintsEachStepOnceInOrder(t *testing.T) {
	at := func(s int) api.RollStep { return api.RollStep{State: "done", At: time.Unix(int64(s), 0)} }
	r, seen := &api.Roll{Nodes: []api.RollNode{
		{Node: "a", Steps: []api.RollStep{at(3), at(4)}}, {Node: "b", Steps: []api.RollStep{at(1), at(2)}},
	}}, map[string]api.RollStep{}
	shown := func() (out []string) {
		for _, e := range newSteps(r, seen) {
			out = append(out, e.Node+e.Time.UTC().Format("05"))
		}
		return out
	}
	if got, want := shown(), []string{"b01", "b02", "a03", "a04"}; !slices.Equal(got, want) {
		t.Errorf("shown is %v, want %v", got, want)
	}
	r.Nodes[0].Steps = append(r.Nodes[0].Steps, at(5))
	if got, want := shown(), []string{"a05"}; !slices.Equal(got, want) {
		t.Errorf("shown next is %v, want %v", got, want)
	}
	r.Nodes[0].Steps = append(r.Nodes[0].Steps[1:], at(6)) // the journal keeps so many
	if got, want := shown(), []string{"a06"}; !slices.Equal(got, want) {
		t.Errorf("after the journal has dropped a step shown is %v, want %v", got, want)
	}
	r.Nodes[0].Steps = []api.RollStep{at(8), at(9)} // and may drop all that was seen
	if got, want := shown(), []string{"a08", "a09"}; !slices.Equal(got, want) {
		t.Errorf("after the journal has dropped all that was seen shown is %v, want %v", got, want)
	}
	if got := shown(); len(got) > 0 {
		t.Errorf("shown twice is %v", got)
	}
}
