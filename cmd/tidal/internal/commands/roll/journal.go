package roll

import (
	"context"
	"fmt"
	"io"
	"slices"
	"strconv"
	"time"

	"tidal/cmd/tidal/internal/console"
	"tidal/node/api"
	"tidal/node/kit/fault"
	"tidal/node/kit/phrase"
	"tidal/roll"
	"tidal/roll/operate"
	"tidal/roll/plans"
	"tidal/roll/reports"
)

// watchInterval is the interval at which `tidal roll watch` reads the journal.
const watchInterval = 500 * time.Millisecond

// historyEntry is a roll in the JSON of `roll history`.
type historyEntry struct {
	api.Roll
	operate.Purpose
}

// printHistory lists the last rolls. It reads each roll's plan from the journal, to show the
// roll's purpose.
func (w *session) printHistory(ctx context.Context) error {
	list, err := w.Journal.Rolls(ctx)
	if err != nil {
		return fmt.Errorf("list the rolls: %w", err)
	}

	entries := make([]historyEntry, len(list))
	for i := range list {
		whole, err := w.Journal.Roll(ctx, list[i].ID)
		// A new roll may have pushed this one out of the history since it was listed.
		if err != nil && api.CodeOf(err) != api.CodeRollNotFound {
			return fmt.Errorf("read roll %d: %w", list[i].ID, err)
		}
		// The list begins with the newest roll, so list[:i] holds the rolls that could have undone
		// this one.
		entries[i] = historyEntry{list[i], operate.PurposeOf(&whole, list[:i]...)}
		list[i].Plan = whole.Plan
	}
	if w.printsJSON {
		return w.WriteJSON(map[string][]historyEntry{"rolls": entries})
	}
	return w.printRolls(list)
}

func (w *session) printRolls(list []api.Roll) error {
	if w.printsJSON {
		for i := range list {
			if err := operate.ReconcileReport(&list[i]); err != nil {
				return err
			}
		}
		return w.WriteJSON(api.RollList{Rolls: list})
	}

	rows := make([][]string, 0, len(list))
	for _, r := range list {
		status := string(r.Status)
		if r.Ask != "" {
			status += ", asked to " + r.Ask
		}
		if silent, gone := r.Alone(); gone && w.SeesProcess() {
			status += ", operator gone"
		} else if silent >= operate.SilenceThreshold {
			status += ", operator silent for " + silent.Round(time.Second).String()
		}
		rows = append(rows, []string{
			strconv.FormatUint(r.ID, 10), status, r.By, strconv.FormatUint(r.Epoch, 10),
			r.Began.Local().Format(time.DateTime), r.Changed.Local().Format(time.DateTime), operate.PurposeOf(&r, list...).String(), phrase.OrDash(r.Why),
		})
	}
	return w.WriteTable([]string{"ROLL", "STATUS", "BY", "EPOCH", "BEGAN", "CHANGED", "WHAT", "WHY"}, rows, "EPOCH", "CHANGED", "BY", "BEGAN")
}

// printRoll prints a roll's plan, journal and report. The id 0 means the newest roll.
func (w *session) printRoll(ctx context.Context, id uint64) error {
	r, err := w.Journal.Roll(ctx, id)
	if err != nil {
		return rollNotFound(id, fmt.Errorf("read the roll: %w", err))
	}
	if w.printsJSON {
		if err = operate.ReconcileReport(&r); err != nil {
			return err
		}
		return w.WriteJSON(r)
	}

	if err = w.printRolls([]api.Roll{r}); err != nil {
		return err
	}
	if _, alone := r.Alone(); alone {
		w.Notef("%s", w.operatorGoneText(&r))
	}

	p, err := operate.PlanOf(&r)
	if err != nil {
		return err
	}
	if _, err = io.WriteString(w.Stdout, "\n"); err != nil {
		return err
	}
	rows := journalRows(&r, p, console.IsTerminal(w.Stdout))
	if err = w.WriteTable([]string{"NODE", "STATE", "SINCE", "NOTE"}, rows); err != nil {
		return err
	}

	report, err := reports.Of(&r)
	if report == nil {
		return err
	}
	if _, err = io.WriteString(w.Stdout, "\n"); err != nil {
		return err
	}

	// Scripts read the last line of a report, so the hint comes before it.
	if r.Status == api.RollPaused {
		w.Notef("hint: %s", operate.HintOfPause(&r))
	}
	return w.printReport(report)
}

// rollNotFound adds a hint to the error for an unknown roll id.
func rollNotFound(id uint64, err error) error {
	if id != 0 && api.CodeOf(err) == api.CodeRollNotFound {
		return fault.WithHint(err, "`tidal roll history` lists the last rolls")
	}
	return err
}

func journalRows(r *api.Roll, p *plans.Plan, isForTerminal bool) [][]string {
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

// watch follows the newest roll until it is no longer running. It fails unless the roll is done.
func (w *session) watch(ctx context.Context) error {
	r, err := w.Journal.Roll(ctx, 0)
	if err != nil {
		return fmt.Errorf("read the roll: %w", err)
	}

	shown := &progress{printer: w.printer, terminal: console.IsTerminal(w.Stderr)}
	seen := map[string]api.RollStep{}
	operatorWasGone := false
	journalUnreachable := false
	tick := time.NewTicker(watchInterval)
	defer tick.Stop()

	for {
		for _, e := range newSteps(&r, seen) {
			shown.Event(e)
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

		// The journal of a tidal cluster is on the nodes that are restarting, so a failed read does not end the watch.
		// It is reported once for each outage.
		now, err := w.Journal.Roll(ctx, r.ID)
		switch {
		case err == nil:
			r = now
			if journalUnreachable {
				w.Notef("the roll's journal is reachable again")
			}
		case api.CodeOf(err) == api.CodeRollNotFound:
			return rollNotFound(r.ID, fmt.Errorf("read the roll: %w", err))
		case ctx.Err() == nil && !journalUnreachable:
			w.Notef("the roll's journal is unreachable; still trying: %v", err)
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
func (w *session) reportEnd(r *api.Roll) error {
	report, err := reports.Of(r)
	if report != nil {
		err = w.printReport(report)
	}
	if err != nil {
		return err
	}
	return operate.CheckEnded(r, report)
}

// operatorGoneText returns the message for a roll whose operator is gone.
func (w *session) operatorGoneText(r *api.Roll) string {
	if w.SeesProcess() {
		return fmt.Sprintf("the process of %s has ended: `tidal roll resume` continues the roll", r.By)
	}
	silent, _ := r.Alone()
	return fmt.Sprintf("%s has been silent for %s: `tidal roll resume` continues the roll", r.By, silent.Round(time.Second))
}

// noteOperator reports whether the operator of roll r is gone. The parameter was is the result of
// the previous call. If the result has changed, noteOperator prints a message.
func (w *session) noteOperator(r *api.Roll, was bool) bool {
	_, alone := r.Alone()
	switch {
	case alone && !was:
		w.Notef("%s", w.operatorGoneText(r))
	case was && !alone:
		w.Notef("%s is active again", r.By)
	}
	return alone
}
