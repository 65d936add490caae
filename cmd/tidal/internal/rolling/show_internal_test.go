package rolling

import (
	"bytes"
	"context"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"tidal/cmd/tidal/internal/console"
	"tidal/node/api"
	"tidal/roll"
)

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

// askedTerminal calls a function once, in the middle of writing the line of a wait.
type askedTerminal struct {
	bytes.Buffer

	meanwhile func()
}

func (a *askedTerminal) Write(p []byte) (int, error) {
	if call := a.meanwhile; call != nil && bytes.HasSuffix(p, []byte("waits")) {
		a.meanwhile = nil
		call()
	}
	return a.Buffer.Write(p)
}

// A driver's message gets its own line while another goroutine prints an event.
func TestDriverMessageGetsItsOwnLine(t *testing.T) {
	screen := &askedTerminal{}
	shown := &display{Session: &Session{app: &console.App{Stderr: screen}}, terminal: true}
	told := make(chan struct{})
	screen.meanwhile = func() {
		go func() {
			shown.message("restart node a now")
			close(told)
		}()
		select {
		case <-told:
			t.Error("the message was printed in the middle of another line")
		case <-time.After(100 * time.Millisecond): // it waits for its turn
		}
	}
	shown.event(roll.Event{Event: "wait", Note: "waits"})
	<-told
	if !strings.HasSuffix(screen.String(), "  waits\r\x1b[Krestart node a now\n") {
		t.Errorf("shown is %q", screen.String())
	}
}

func TestPlanPrintsIncarnationsWithoutExponents(t *testing.T) {
	for incarnation, want := range map[string]string{"1.7983737767e+09": "1798373776.7", "0012345678e1": "0012345678e1", "": "-"} {
		if got := incarnationText(incarnation); got != want {
			t.Errorf("%q is printed as %q, want %q", incarnation, got, want)
		}
	}
}

func TestBriefOutputKeepsWarningsAndLongWaits(t *testing.T) {
	var out bytes.Buffer
	shown := &display{Session: &Session{app: &console.App{Stderr: &out}, brief: true}}
	began := time.Now()
	for _, state := range roll.States() {
		shown.event(roll.Event{Event: "state", Time: began, State: state})
	}
	shown.event(roll.Event{Event: "state", Time: began, State: roll.StateOwnersBack, Note: "1 table is away"})
	shown.event(roll.Event{Event: "note", Time: began, Note: "warning"})
	for wait := 5 * time.Second; wait < time.Minute; wait += 5 * time.Second {
		shown.event(roll.Event{Event: "wait", Time: began.Add(wait), Note: wait.String()})
	}
	var ends []string
	for line := range strings.Lines(out.String()) {
		words := strings.Fields(line)
		ends = append(ends, words[len(words)-1])
	}
	if strings.Join(ends, " ") != "stop done away warning 20s 40s" {
		t.Errorf("printed:\n%s", &out)
	}
}

// silentCluster never answers an undrain.
type silentCluster struct{ tidalCluster }

func (silentCluster) Undrain(ctx context.Context, _ string, _ roll.Hold) error {
	<-ctx.Done()
	return ctx.Err()
}

func TestAbortDoesNotWaitForANodeThatIsDown(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx, cancel := context.WithTimeout(t.Context(), 5*time.Second)
		defer cancel()
		w := &Session{app: &console.App{Stderr: &bytes.Buffer{}}, cluster: silentCluster{}}
		w.releaseClaims(ctx, &api.Roll{Nodes: []api.RollNode{{Node: "a"}}}, "ann")
		if ctx.Err() != nil {
			t.Error("the abort has waited for the node")
		}
	})
}

// A node that is still compared must not look finished to a person, and scripts get the names that releases have printed.
func TestTerminalGetsTheLabelOfAStateAndAPipeItsName(t *testing.T) {
	plan := &roll.Plan{Nodes: []roll.Planned{{Node: "a"}}}

	for _, c := range []struct {
		state         roll.State
		isForTerminal bool
		want          string
	}{
		{roll.StateOwnersBack, true, "settling"},
		{roll.StateOwnersBack, false, "owners-back"},
		{roll.StateSettled, true, "last checks"},
		{roll.StateSettled, false, "settled"},
		{roll.StateStop, true, "stop"},
	} {
		record := api.RollNode{Node: "a", State: string(c.state), Steps: []api.RollStep{{State: string(c.state)}}}
		rows := journalRows(&api.Roll{Nodes: []api.RollNode{record}}, plan, c.isForTerminal)
		if got := rows[0][1]; got != c.want {
			t.Errorf("%+v: the table says %q", c, got)
		}

		var screen bytes.Buffer
		shown := &display{Session: &Session{app: &console.App{Stderr: &screen}}, terminal: c.isForTerminal}
		shown.event(roll.Event{Event: "state", Node: "a", State: c.state})
		if !strings.HasSuffix(screen.String(), " "+c.want+"\n") {
			t.Errorf("%+v: the event is %q", c, &screen)
		}
	}
}
