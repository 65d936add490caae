package rolling

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"tidal/cmd/tidal/internal/console"
	"tidal/node/api"
	"tidal/node/kit/fault"
	"tidal/node/kit/phrase"
	"tidal/roll"
)

const (
	// watchInterval is the interval at which `tidal roll watch` reads the journal.
	watchInterval = 500 * time.Millisecond
	// silenceThreshold is the time for which a roll's operator must have been silent before the output
	// mentions it. An operator sends a heartbeat every 2 s.
	silenceThreshold = 5 * time.Second
	// briefWait limits the messages about waits when --verbose is not given. Such a message gets a
	// line of its own only if no event has been printed for this long.
	briefWait = 20 * time.Second
)

// display prints a line for each event of a roll. On a terminal, a line that says what the roll is
// waiting for is overwritten by the next one.
type display struct {
	*Session

	terminal bool
	mu       struct {
		sync.Mutex            // drivers print from other goroutines
		hasWaitLine bool      // the last line is to be overwritten
		printed     time.Time // the time of the last event whose line is not overwritten
	}
}

func (s *display) event(e roll.Event) {
	if s.printsJSON() {
		b, err := json.Marshal(e)
		if err == nil {
			_, _ = s.app.Stdout.Write(append(b, '\n')) // hangupWatcher handles failures
		}
		return
	}

	text := e.Time.Local().Format(time.TimeOnly) + "  "
	switch {
	case e.Event == "state":
		text += fmt.Sprintf("%-10s %-12s %s", e.Node, stateText(e.State, s.terminal), e.Note)
	case e.Node != "":
		text += fmt.Sprintf("%-10s %s", e.Node, e.Note)
	default:
		text += e.Note
	}
	text = strings.TrimRight(text, " ")

	s.mu.Lock()
	defer s.mu.Unlock()
	s.clearLocked()
	if s.terminal && e.Event == "wait" {
		s.mu.hasWaitLine = true
		s.app.WriteUnfinishedLine(text)
		return
	}
	if s.brief && s.routineLocked(e) {
		return
	}
	s.mu.printed = e.Time
	s.app.Notef("%s", text)
}

// stateText returns a state's label for a terminal. A pipe gets its name, which scripts rely on.
func stateText(state roll.State, isForTerminal bool) string {
	if isForTerminal {
		return state.Label()
	}
	return string(state)
}

// routineLocked reports whether e is a routine event, which is printed only with --verbose.
func (s *display) routineLocked(e roll.Event) bool {
	switch {
	case e.Event == "wait":
		return e.Time.Sub(s.mu.printed) < briefWait
	case e.State == roll.StateOwnersBack: // Only a note about tables that have not returned is worth showing.
		return e.Note == "" || strings.HasPrefix(e.Note, "not checked")
	}
	return e.Event == "state" && e.State != roll.StateStop && e.State != roll.StateDone
}

// message prints a line between the events.
func (s *display) message(text string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.clearLocked()
	s.app.Notef("%s", text)
}

// clear erases the last line on the terminal, if that line shows what the roll is waiting for.
func (s *display) clear() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.clearLocked()
}

func (s *display) clearLocked() {
	if s.mu.hasWaitLine {
		_, _ = fmt.Fprint(s.app.Stderr, "\r\x1b[K") // hangupWatcher handles failures
		s.mu.hasWaitLine = false
	}
}

// notBegun returns err, the reason why a roll did not start. With -o json, it first prints a report
// with the status "not-begun".
func (w *Session) notBegun(err error) error {
	if !w.printsJSON() {
		return err
	}
	r := roll.Report{Event: "report", Status: "not-begun", Nodes: []roll.NodeReport{}}
	if err != nil {
		r.Why = err.Error()
	}
	return errors.Join(w.writeLine(r), err)
}

func (w *Session) writeLine(v any) error {
	b, err := json.Marshal(v)
	if err != nil {
		return err
	}
	_, err = w.app.Stdout.Write(append(b, '\n'))
	return err
}

func (w *Session) printReport(r *roll.Report) error {
	if w.printsJSON() {
		return w.writeLine(r)
	}
	w.printOutcomes(r)
	w.printOutdated(r.Outdated)
	for _, note := range r.NotCompared {
		w.app.Notef("not compared %s", note)
	}
	if len(r.AcceptedLosses) > 0 {
		w.app.Notef("accepted as lost: %s", strings.Join(r.AcceptedLosses, "; "))
	}
	if len(r.NotRestarted) > 0 {
		w.app.Notef("not restarted, because the condition does not hold: %s", strings.Join(r.NotRestarted, ", "))
	}
	return w.cluster.printReport(r)
}

func (w *Session) printRolls(list []api.Roll) error {
	if w.printsJSON() {
		for i := range list {
			if err := reconcileReport(&list[i]); err != nil {
				return err
			}
		}
		return w.app.WriteJSON(api.RollList{Rolls: list})
	}
	rows := make([][]string, 0, len(list))
	for _, r := range list {
		status := string(r.Status)
		if r.Ask != "" {
			status += ", asked to " + r.Ask
		}
		if silent, gone := r.Alone(); gone && w.seesProcess() {
			status += ", operator gone"
		} else if silent >= silenceThreshold {
			status += ", operator silent for " + silent.Round(time.Second).String()
		}
		rows = append(rows, []string{
			strconv.FormatUint(r.ID, 10), status, r.By, strconv.FormatUint(r.Epoch, 10),
			r.Began.Local().Format(time.DateTime), r.Changed.Local().Format(time.DateTime), purposeOf(&r, list...).String(), phrase.OrDash(r.Why),
		})
	}
	return w.app.WriteTable([]string{"ROLL", "STATUS", "BY", "EPOCH", "BEGAN", "CHANGED", "WHAT", "WHY"}, rows, "EPOCH", "CHANGED", "BY", "BEGAN")
}

// reconcileReport replaces r.Report with the result of roll.ReportOf, so that a resumed roll does
// not show the report of its last pause.
func reconcileReport(r *api.Roll) error {
	report, err := roll.ReportOf(r)
	if err != nil {
		return err
	}
	r.Report = nil
	if report != nil {
		r.Report, err = json.Marshal(report)
	}
	return err
}

// History lists the last rolls.
func (w *Session) History(ctx context.Context) error {
	list, err := w.journal.Rolls(ctx)
	if err != nil {
		return fmt.Errorf("list the rolls: %w", err)
	}
	return w.printHistory(ctx, list)
}

// ShowNewest is Show for the newest roll.
func (w *Session) ShowNewest(ctx context.Context) error { return w.Show(ctx, 0) }

// Show prints a roll's plan, journal and report.
func (w *Session) Show(ctx context.Context, id uint64) error {
	r, err := w.journal.Roll(ctx, id)
	if err != nil {
		return rollNotFound(id, fmt.Errorf("read the roll: %w", err))
	}
	if w.printsJSON() {
		if err = reconcileReport(&r); err != nil {
			return err
		}
		return w.app.WriteJSON(r)
	}

	if err = w.printRolls([]api.Roll{r}); err != nil {
		return err
	}
	if _, alone := r.Alone(); alone {
		w.app.Notef("%s", w.operatorGoneText(&r))
	}

	p, err := planOf(&r)
	if err != nil {
		return err
	}
	if _, err = io.WriteString(w.app.Stdout, "\n"); err != nil {
		return err
	}
	rows := journalRows(&r, p, console.IsTerminal(w.app.Stdout))
	if err = w.app.WriteTable([]string{"NODE", "STATE", "SINCE", "NOTE"}, rows); err != nil {
		return err
	}

	report, err := roll.ReportOf(&r)
	if report == nil {
		return err
	}
	if _, err = io.WriteString(w.app.Stdout, "\n"); err != nil {
		return err
	}

	// Scripts read the last line of a report, so the hint comes before it.
	if r.Status == api.RollPaused {
		w.app.Notef("hint: %s", hintOfPause(&r))
	}
	return w.printReport(report)
}

// hintOfPause says how to go on with a paused roll. The journal lacks that advice if an earlier release has paused it.
func hintOfPause(r *api.Roll) string {
	report := lastReport(r)

	switch {
	case report.FailedNode != "" && len(nodesOnTrial(r)) > 0:
		return "`tidal status` shows how to go on"
	case report.Hint != "":
		return report.Hint
	}
	return "continue with `tidal roll resume`, or end the roll with `tidal roll abort`"
}

// rollNotFound adds a hint to the error for an unknown roll id.
func rollNotFound(id uint64, err error) error {
	if id != 0 && api.CodeOf(err) == api.CodeRollNotFound {
		return fault.WithHint(err, "`tidal roll history` lists the last rolls")
	}
	return err
}

func journalRows(r *api.Roll, p *roll.Plan, isForTerminal bool) [][]string {
	var rows [][]string
	for _, n := range p.Nodes {
		row := []string{n.Node, "waits", "-", "-"}
		if n.Skip != "" {
			row[1] = "skipped"
			row[3] = n.Skip
		}
		for _, x := range r.Nodes {
			if x.Node == n.Node && len(x.Steps) > 0 {
				state := stateText(roll.State(x.State), isForTerminal)
				since := x.Steps[len(x.Steps)-1].At.Local().Format(time.TimeOnly)
				row = []string{n.Node, state, since, phrase.OrDash(x.Note)}
			}
		}
		rows = append(rows, row)
	}
	return rows
}

// Watch follows the newest roll until it is no longer running. It fails unless the roll is done.
func (w *Session) Watch(ctx context.Context) error {
	r, err := w.journal.Roll(ctx, 0)
	if err != nil {
		return fmt.Errorf("read the roll: %w", err)
	}

	shown := &display{Session: w, terminal: console.IsTerminal(w.app.Stderr)}
	seen := map[string]api.RollStep{}
	operatorWasGone := false
	journalUnreachable := false
	tick := time.NewTicker(watchInterval)
	defer tick.Stop()
	for {
		for _, e := range newSteps(&r, seen) {
			shown.event(e)
		}
		if r.Status != api.RollRunning {
			return w.reportEnd(&r)
		}
		operatorWasGone = w.noteOperator(&r, operatorWasGone)
		select {
		case <-tick.C:
		case <-ctx.Done():
			return ctx.Err()
		}
		now, err := w.journal.Roll(ctx, r.ID)
		switch {
		case err == nil:
			r = now
			if journalUnreachable {
				w.app.Notef("the roll's journal is reachable again")
			}
		case api.CodeOf(err) == api.CodeRollNotFound:
			return rollNotFound(r.ID, fmt.Errorf("read the roll: %w", err))
		case ctx.Err() == nil && !journalUnreachable:
			w.app.Notef("the roll's journal is unreachable; still trying: %v", err)
		}
		journalUnreachable = err != nil
	}
}

// newSteps returns the steps of a roll that have not been shown yet, in order of time. The map last
// holds the last step shown for each node, and is updated. It cannot hold indexes instead, because
// the journal drops old steps.
func newSteps(r *api.Roll, last map[string]api.RollStep) []roll.Event {
	var out []roll.Event
	for _, n := range r.Nodes {
		fresh := n.Steps
		if seen, ok := last[n.Node]; ok {
			for i, s := range slices.Backward(n.Steps) {
				if s.State == seen.State && s.At.Equal(seen.At) {
					fresh = n.Steps[i+1:]
					break
				}
			}
		}
		for _, s := range fresh {
			out = append(out, roll.Event{
				Event: "state",
				Roll:  r.ID,
				Time:  s.At,
				Node:  n.Node,
				State: roll.State(s.State),
			})
			last[n.Node] = s
		}
	}
	slices.SortStableFunc(out, func(a, b roll.Event) int { return a.Time.Compare(b.Time) })
	return out
}

// reportEnd prints the report of a watched roll that is no longer running. It returns an error if
// the roll is paused or aborted.
func (w *Session) reportEnd(r *api.Roll) error {
	report, err := roll.ReportOf(r)
	if report != nil {
		err = w.printReport(report)
	}
	if err != nil {
		return err
	}
	switch r.Status {
	case api.RollPaused:
		return rollError(r.ID, &roll.TroubleError{Why: r.Why, Hint: hintOfPause(r)})
	case api.RollAborted:
		return fault.WithCode(fault.Aborted, fmt.Errorf("roll %d was aborted: %s", r.ID, r.Why))
	case api.RollDone:
		if p, unreadable := planOf(r); unreadable == nil {
			return checkChangeIsInEffect(p, report)
		}
	case api.RollRunning:
	}
	return nil
}
