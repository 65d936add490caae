package roll

import (
	"bytes"
	"strings"
	"testing"
	"time"

	"tidal/cmd/tidal/internal/console"
	"tidal/node/api"
	"tidal/roll"
	"tidal/roll/plans"
)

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
	shown := &progress{printer: &printer{App: console.App{Stderr: screen}}, terminal: true}
	told := make(chan struct{})
	screen.meanwhile = func() {
		go func() {
			shown.Message("restart node a now")
			close(told)
		}()
		select {
		case <-told:
			t.Error("the message was printed in the middle of another line")
		case <-time.After(100 * time.Millisecond): // it waits for its turn
		}
	}
	shown.Event(roll.Event{Event: "wait", Note: "waits"})
	<-told
	if !strings.HasSuffix(screen.String(), "  waits\r\x1b[Krestart node a now\n") {
		t.Errorf("shown is %q", screen.String())
	}
}

func TestBriefOutputKeepsWarningsAndLongWaits(t *testing.T) {
	var out bytes.Buffer
	shown := &progress{printer: &printer{App: console.App{Stderr: &out}}, brief: true}
	began := time.Now()
	for _, state := range roll.States() {
		shown.Event(roll.Event{Event: "state", Time: began, State: state})
	}
	shown.Event(roll.Event{Event: "state", Time: began, State: roll.StateOwnersBack, Note: "1 table is away"})
	shown.Event(roll.Event{Event: "note", Time: began, Note: "warning"})
	for wait := 5 * time.Second; wait < time.Minute; wait += 5 * time.Second {
		shown.Event(roll.Event{Event: "wait", Time: began.Add(wait), Note: wait.String()})
	}
	var ends []string
	for line := range strings.Lines(out.String()) {
		words := strings.Fields(line)
		ends = append(ends, words[len(words)-1])
	}
	if strings.Join(ends, " ") != "stop done away warning 20s 40s" || strings.Contains(out.String(), "owners-back") {
		t.Errorf("printed:\n%s", &out)
	}
}

// A node that is still compared must not look finished to a person, and scripts get the names that releases have printed.
func TestTerminalGetsTheLabelOfAStateAndAPipeItsName(t *testing.T) {
	plan := &plans.Plan{Nodes: []plans.Planned{{Node: "a"}}}

	for _, c := range []struct {
		state         roll.State
		isForTerminal bool
		want          string
	}{
		{roll.StateLevel, true, "caught up"},
		{roll.StateLevel, false, "level"},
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
		shown := &progress{printer: &printer{App: console.App{Stderr: &screen}}, terminal: c.isForTerminal}
		shown.Event(roll.Event{Event: "state", Node: "a", State: c.state})
		if !strings.HasSuffix(screen.String(), " "+c.want+"\n") {
			t.Errorf("%+v: the event is %q", c, &screen)
		}
	}
}
