package tui

import (
	"cmp"
	"context"
	"fmt"
	"strconv"
	"strings"

	tea "github.com/charmbracelet/bubbletea"

	"tidal/node/api"
	"tidal/node/kit/duration"
	"tidal/node/kit/escape"
	"tidal/node/kit/plural"
	"tidal/node/kit/progress"
)

// Roller runs rolls on behalf of the dashboard. The strings that it returns are shown to the user.
// It must be safe for concurrent use.
type Roller interface {
	// Plan returns a preview of a roll, or the reason why a roll is blocked.
	Plan(ctx context.Context) (RollPlan, error)
	// Start starts a roll. Resume continues the newest roll if its id and epoch still match. Both
	// return once this process holds the roll's lock.
	Start(ctx context.Context) (string, error)
	Resume(ctx context.Context, id, epoch uint64) (string, error)
	// Pause asks the roll's operator to pause at the next safe point.
	Pause(ctx context.Context, id uint64) (string, error)
	// Running returns the id and current step of the roll that this process runs. The id is 0 if
	// there is none.
	Running() (id uint64, doing string)
}

// RollPlan is the preview of a roll.
type RollPlan struct {
	Nodes []string // in restart order
	Notes []string // warnings
	// Action completes "The nodes are", as in "rebooted". The default is "restarted in place".
	Action string
}

// planMsg carries the result of Roller.Plan.
type planMsg struct {
	plan RollPlan
	err  error
}

// askRoll offers to start a roll, pause the running roll, or resume a paused or abandoned one.
func (m *model) askRoll() tea.Cmd {
	switch {
	case m.readOnly("rolled"):
	case m.o.Roller == nil || m.p.RollsAt.IsZero():
		m.notify(true, "the list of rolls has not loaded yet")
	case m.p.stale() || m.p.Now.Sub(m.p.RollsAt) > 2*rollsEvery+staleAfter:
		m.notify(true, "the list of rolls is stale: no node answers")
	case resumable(m.p.Roll):
		m.askResume(m.p.Roll)
	case m.p.Roll != nil && m.p.Roll.Status == api.RollRunning:
		m.askPause(m.p.Roll)
	default:
		m.notify(false, "making a plan…")
		ctx := m.o.ctx
		return func() tea.Msg {
			limited, cancel := progress.WithTimeout(ctx, m.actionLimit())
			defer cancel()
			plan, err := m.o.Roller.Plan(limited)
			return planMsg{plan, err}
		}
	}
	return nil
}

// resumable reports whether another operator may continue the roll r, because it is paused or
// abandoned. An abandoned roll need not be paused first, since its operator no longer responds and
// could not act on the request.
func resumable(r *api.Roll) bool {
	if r == nil {
		return false
	}
	_, alone := r.Alone()
	return alone || r.Status == api.RollPaused
}

// abandonedText describes a roll whose operator has stopped responding.
func abandonedText(r *api.Roll) string {
	silent, _ := r.Alone()
	return fmt.Sprintf("nobody has heard %s for %s", escape.Controls(r.By), duration.Compact(silent))
}

// planned handles the result of Roller.Plan. If there are nodes to roll, it asks the user to
// confirm the roll.
func (m *model) planned(msg planMsg) {
	switch {
	case msg.err != nil:
		m.notify(true, "no roll: %s", escape.Controls(msg.err.Error()))
		return
	case len(msg.plan.Nodes) == 0:
		m.notify(false, "there is nothing to roll")
		return
	case m.dialog != nil || m.p.Status == nil:
		return // another dialog was opened meanwhile
	}

	action := cmp.Or(msg.plan.Action, "restarted in place")
	d := &dialog{
		title:      "roll cluster " + cut(escape.Controls(m.p.Status.Cluster), 40),
		verb:       "roll",
		textToType: escape.Controls(m.p.Status.Cluster),
		cancelled:  "nothing was rolled",
		pending:    "beginning the roll…",
		text: []string{
			fmt.Sprintf("%s are %s, one after the other: %s.", plural.Count(len(msg.plan.Nodes), "node"), action, escape.Controls(strings.Join(msg.plan.Nodes, ", "))),
			"This command runs it, so quitting pauses it.",
		},
	}
	if m.p.probed == nil {
		d.text = append([]string{"id " + m.p.Status.ClusterID.String()}, d.text...)
	}
	for _, note := range msg.plan.Notes {
		d.text = append(d.text, escape.Controls(note))
	}

	d.recheck = noRollAfter(m.newestRoll())
	d.do = func(ctx context.Context, _ int) (string, error) { return m.o.Roller.Start(ctx) }

	m.dialog = d
	m.notice = notice{}
}

// noRollAfter returns a dialog's recheck function, which detects that somebody has begun another roll.
func noRollAfter(newest uint64) func(*Picture) string {
	return func(p *Picture) string {
		if p.Roll != nil && p.Roll.ID != newest {
			return fmt.Sprintf("%s has begun roll %d", escape.Controls(p.Roll.By), p.Roll.ID)
		}
		return ""
	}
}

func (vs *viewState) newestRoll() uint64 {
	if vs.p.Roll == nil {
		return 0
	}
	return vs.p.Roll.ID
}

func (m *model) askPause(r *api.Roll) {
	id := r.ID
	m.dialog = &dialog{
		title:     fmt.Sprintf("pause roll %d", id),
		verb:      "pause",
		pending:   "asking for a pause…",
		cancelled: fmt.Sprintf("roll %d was not paused", id),
		recheck:   sameRoll(r),
		text:      []string{"run by " + escape.Controls(r.By), "It pauses as soon as the node that it has stopped is back."},
		do:        func(ctx context.Context, _ int) (string, error) { return m.o.Roller.Pause(ctx, id) },
	}
}

func (m *model) askResume(r *api.Roll) {
	id := r.ID
	epoch := r.Epoch
	d := &dialog{
		title:      fmt.Sprintf("resume roll %d", id),
		verb:       "resume",
		textToType: strconv.FormatUint(id, 10),
		pending:    "taking the roll…",
		cancelled:  fmt.Sprintf("roll %d was not resumed", id),
		recheck:    sameRoll(r),
		text:       []string{"last run by " + escape.Controls(r.By)},
		do:         func(ctx context.Context, _ int) (string, error) { return m.o.Roller.Resume(ctx, id, epoch) },
	}
	if _, alone := r.Alone(); alone {
		d.text = append(d.text, "Nothing goes on: "+abandonedText(r)+".")
	} else if r.Why != "" {
		d.text = append(d.text, "It is paused: "+escape.Controls(r.Why)+".")
	}
	d.text = append(d.text, "This command runs it, so quitting pauses it.")
	m.dialog = d
}

// sameRoll returns a dialog's recheck function, which detects changes to a roll.
func sameRoll(was *api.Roll) func(*Picture) string {
	id := was.ID
	epoch := was.Epoch
	status := was.Status
	return func(p *Picture) string {
		switch r := p.Roll; {
		case r == nil || r.ID != id:
			return "there is another roll now"
		case r.Status != status:
			return "it is " + escape.Controls(string(r.Status)) + " now"
		case r.Epoch != epoch:
			return escape.Controls(r.By) + " has taken it"
		}
		return ""
	}
}
