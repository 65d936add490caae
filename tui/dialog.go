package tui

import (
	"context"
	"fmt"
	"strings"

	tea "github.com/charmbracelet/bubbletea"

	"tidal/node/api"
	"tidal/node/kit/duration"
	"tidal/node/kit/escape"
	"tidal/node/kit/phrase"
	"tidal/node/kit/plural"
)

// dialog is a confirmation prompt. It stays bound to the item that was selected when it opened,
// even if rows move.
type dialog struct {
	title   string
	text    []string
	choices []string // options to select from; may be empty
	choice  int
	// textToType is the text that the user must type to confirm. If it is empty, the key y confirms.
	textToType string
	typed      string
	verb       string // name of the action
	cancelled  string // prefix of the notice if the action is cancelled
	pending    string // notice while the action runs
	// recheck returns the reason why the action has become invalid, or "".
	recheck func(p *Picture) string
	do      func(ctx context.Context, choice int) (string, error)
	then    tea.Cmd // if set, runs instead of do; used to quit

	checking       bool // the answer of the StopChecker has not arrived yet
	confirmedEarly bool // the user confirmed before the StopChecker answered
}

// askDrain opens the drain dialog for the selected node.
func (m *model) askDrain() tea.Cmd {
	r := m.target("drained")
	if r == nil {
		return nil
	}
	d := m.nodeDialog(r, "drain", "drained")
	d.text = append(d.text,
		fmt.Sprintf("It hands its %s over to other nodes, and owns none", plural.Count(int(r.owned), "table")),
		fmt.Sprintf("until it is undrained, for at most %s.", duration.Compact(drainTTL)))
	if r.owned > 1 {
		d.textToType = r.id
	}
	node := r.member.Node
	d.do = func(ctx context.Context, _ int) (string, error) {
		report, err := m.o.Source.DrainNode(ctx, node, api.NodeOrder{TTL: drainTTL.String(), By: m.o.By})
		if err != nil {
			return "", fmt.Errorf("drain node %s: %w", node, err)
		}
		return fmt.Sprintf("node %s drains: %s left", escape.Controls(node), plural.Count(report.Owned, "table")), nil
	}
	m.dialog = d
	return m.checkStop(d, node)
}

// askUndrain opens the undrain dialog for the selected node.
func (m *model) askUndrain() {
	r := m.target("undrained")
	switch {
	case r == nil:
		return
	case r.answered && r.local.Status.Claim == nil && !r.member.Lease.Draining:
		m.notify(false, "node %s is not drained", r.id)
		return
	}
	d := m.nodeDialog(r, "undrain", "undrained")
	d.text = append(d.text, "It takes tables again. Whoever claimed its drain loses the claim.")
	if c := r.local.Status.Claim; r.answered && c != nil {
		d.text = append(d.text, fmt.Sprintf("The drain is claimed by %s, and ends in %s.", escape.Controls(c.By), escape.Controls(c.EndsIn)))
	}
	node := r.member.Node
	d.do = func(ctx context.Context, _ int) (string, error) {
		if _, err := m.o.Source.UndrainNode(ctx, node, api.NodeOrder{By: m.o.By}); err != nil {
			return "", fmt.Errorf("undrain node %s: %w", node, err)
		}
		return "node " + escape.Controls(node) + " takes tables again", nil
	}
	m.dialog = d
}

// nodeDialog returns a dialog for an action on node r. The action is cancelled if the node restarts
// or loses its lease before the user confirms.
func (m *model) nodeDialog(r *nodeRow, verb, done string) *dialog {
	was := r.member.Lease.Incarnation
	return &dialog{
		title:     verb + " node " + r.id,
		verb:      verb,
		text:      []string{"boot id " + r.incarnation},
		cancelled: fmt.Sprintf("node %s was not %s", r.id, done),
		pending:   "asking node " + r.id + "…",
		recheck:   func(p *Picture) string { return p.incarnationChange(was) },
	}
}

// incarnationChange returns "" if the given incarnation of a node still holds the node's lease.
// Otherwise it returns a text that says whether the node has lost its lease or has restarted.
func (p *Picture) incarnationChange(was api.Incarnation) string {
	now := p.lease(was.Node)
	switch {
	case now == nil:
		return "it has no lease any more"
	case now.Incarnation != was:
		return "it has started again, as " + escape.Controls(now.Incarnation.String())
	}
	return ""
}

// target returns the node for an action. If the action is not possible, it shows a notice and
// returns nil.
func (m *model) target(verb string) *nodeRow {
	r := m.selectedNode()
	switch {
	case r == nil:
		m.notify(true, "nothing is %s here: choose a node (1)", verb)
		return nil
	case m.readOnly(verb):
		return nil
	case r.member.Lease == nil:
		m.notify(true, "node %s is %s: it cannot be %s", r.id, r.state, verb)
		return nil
	}
	return r
}

// readOnly reports whether actions are disabled, and if so shows a notice.
func (m *model) readOnly(verb string) bool {
	if m.o.ReadOnly {
		m.notify(true, "nothing is %s: this is read-only", verb)
	}
	return m.o.ReadOnly
}

// dialogKey handles a key while a dialog is open.
func (m *model) dialogKey(name, text string) tea.Cmd {
	d := m.dialog
	asksYesOrNo := d.textToType == ""
	saidYes := asksYesOrNo && (name == "y" || name == "Y")
	enteredName := !asksYesOrNo && name == "enter" && d.typed == d.textToType
	switch {
	case saidYes || enteredName:
		return m.confirm()
	case len(d.choices) > 0 && (name == "tab" || name == "right" || name == "down"):
		d.choice = (d.choice + 1) % len(d.choices)
	case len(d.choices) > 0 && (name == "shift+tab" || name == "left" || name == "up"):
		d.choice = (d.choice + len(d.choices) - 1) % len(d.choices)
	case asksYesOrNo || name == "esc":
		// Every other key means no. If such keys were ignored, a stray word such as "deploy" would
		// open the dialog with its d, and confirm it with its y.
		m.dialog = nil
		m.notify(false, "nothing was done")
	case name == "enter":
		m.notify(true, "type %s, or press esc", d.textToType)
	case name == "backspace":
		d.typed = cut(d.typed, width(d.typed)-1)
	case text != "":
		d.typed += escape.Controls(text)
	}
	return nil
}

// confirm runs the dialog's action, unless its target has changed.
func (m *model) confirm() tea.Cmd {
	d := m.dialog
	if d.checking {
		d.confirmedEarly = true
		m.notify(false, "checking whether a quorum needs the node…")
		return nil
	}
	m.dialog = nil
	if d.then != nil {
		return d.then
	}
	p := m.pictures.snapshot(m.now()) // current data, even if the screen is frozen
	if p.stale() {
		m.notify(true, "%s: nobody answers now", d.cancelled)
		return nil
	}
	if why := d.recheck(&p); why != "" {
		m.notify(true, "%s: %s", d.cancelled, why)
		return nil
	}
	m.notify(false, "%s", d.pending)
	return m.act(m.o.ctx, func(ctx context.Context) (string, error) { return d.do(ctx, d.choice) })
}

// dialogBox renders the open dialog.
func (rd renderer) dialogBox() []line {
	d := rd.dialog
	var lines []line
	for _, text := range d.text {
		for _, part := range wrap(text, min(60, rd.w-4)) {
			lines = append(lines, lineOf(plain, "%s", part))
		}
	}

	ask := rd.dialogPrompt()
	room := rd.layout().body
	if len(d.choices) > 0 {
		lines = append(lines, line{}, rd.dialogChoice())
	}
	lines = append(lines, line{}, ask)

	box := rd.frame(d.title, lines, moving)
	if len(box) > room && room > 0 {
		// The frame does not fit: show only the question and the prompt.
		head := line{}
		head.add(moving, "%s", d.title+" ")
		head.add(plain, "%s", d.text[0])
		short := []line{head, ask}
		if len(d.choices) > 0 {
			short = []line{head, rd.dialogChoice(), ask}
		}
		return short[max(0, len(short)-room):]
	}
	return box
}

// dialogPrompt renders the line with the confirmation keys.
func (rd renderer) dialogPrompt() line {
	d := rd.dialog
	var ask line
	if d.textToType == "" {
		ask.add(accent, "y")
		ask.add(plain, " %s   ", d.verb)
		ask.add(accent, "n")
		ask.add(plain, " cancel")
		return ask
	}
	ask.add(plain, "type ")
	ask.add(strong, "%s", d.textToType)
	ask.add(plain, " and enter, or esc: ")
	ask.add(accent, "%s%s", d.typed, rd.th.glyph("▏", "_"))
	return ask
}

// dialogChoice renders the dialog's options.
func (rd renderer) dialogChoice() line {
	d := rd.dialog
	var l line
	l.add(plain, "to ")
	for i, c := range d.choices {
		if i == d.choice {
			l.add(title, "[%s]", c)
		} else {
			l.add(faint, " %s ", c)
		}
	}
	l.add(plain, "  ")
	l.add(accent, "tab")
	l.add(plain, " another")
	return l
}

// askHandOver opens the hand-over dialog for the selected table.
func (m *model) askHandOver() {
	t := m.selectedTable()
	switch {
	case t == nil:
		m.notify(true, "nothing is handed over here: choose a table (2)")
		return
	case m.readOnly("handed over"):
		return
	case t.Owner == "":
		m.notify(true, "table %s has no owner: it cannot be handed over", escape.Controls(t.Name))
		return
	}

	owner := m.p.lease(t.Owner)
	if owner == nil {
		m.notify(true, "node %s has no lease: table %s cannot be handed over", escape.Controls(t.Owner), escape.Controls(t.Name))
		return
	}
	nodes := m.ownerCandidates(t)
	if len(nodes) == 0 {
		m.notify(true, "no other node can own table %s now", escape.Controls(t.Name))
		return
	}

	d := &dialog{
		title:     "hand over table " + cut(escape.Controls(t.Name), 40),
		verb:      "hand over",
		pending:   "asking node " + escape.Controls(t.Owner) + "…",
		cancelled: "table " + escape.Controls(t.Name) + " was not handed over",
		choices:   append([]string{"any"}, nodes...),
		text: []string{
			"id " + t.ID.String(),
			"owned by " + escape.Controls(t.Owner) + ", boot id " + escape.Controls(owner.Incarnation.String()),
			fmt.Sprintf("It stays there for %s, and then returns to its preferred leader. Its requests wait during the hand-over.", duration.Compact(api.DefaultStay)),
		},
	}

	name := t.Name
	id := t.ID
	was := owner.Incarnation
	d.recheck = func(p *Picture) string {
		if why := p.incarnationChange(was); why != "" {
			return "its owner " + escape.Controls(was.Node) + ": " + why
		}
		for i := range p.Status.Tables {
			if x := &p.Status.Tables[i]; x.ID == id && x.Owner != was.Node {
				return "its owner is " + phrase.OrDash(escape.Controls(x.Owner)) + " now"
			}
		}
		return ""
	}

	d.do = func(ctx context.Context, choice int) (string, error) {
		o := api.HandOver{ID: &id, Owner: &was, By: m.o.By}
		if choice > 0 {
			o.To = nodes[choice-1]
		}
		now, err := m.o.Source.HandTable(ctx, name, o)
		if err != nil {
			return "", fmt.Errorf("hand table %s over: %w", name, err)
		}
		return fmt.Sprintf("table %s is owned by %s", escape.Controls(name), escape.Controls(now.Owner)), nil
	}

	m.dialog = d
}

// lease returns a node's lease, nil if it has none.
func (p *Picture) lease(node string) *api.Lease {
	for i := range p.Status.Members {
		if x := &p.Status.Members[i]; x.Node == node {
			return x.Lease
		}
	}
	return nil
}

// ownerCandidates returns the nodes that could take over table t from its current owner.
func (vs *viewState) ownerCandidates(t *api.Table) []string {
	var out []string
	for _, r := range t.Replicas {
		l := vs.p.lease(r.Node)
		isStableVoter := r.Voter && r.Live && !r.Leaving
		takesTables := l != nil && !l.Draining
		if r.Node != t.Owner && isStableVoter && takesTables {
			out = append(out, r.Node)
		}
	}
	return out
}

// quit ends the program. It asks for confirmation if this process is running a roll.
func (m *model) quit() tea.Cmd {
	if m.o.Roller == nil {
		return tea.Quit
	}
	id, doing := m.o.Roller.Running()
	if id == 0 {
		return tea.Quit
	}
	m.dialog = &dialog{
		title: "quit",
		verb:  "pause the roll and quit",
		then:  tea.Quit,
		text: []string{
			fmt.Sprintf("This command is running roll %d: %s", id, strings.TrimSpace(escape.Controls(doing))),
			"The roll pauses as soon as that is safe, and top then quits and prints how to resume it.",
		},
	}
	return nil
}

// StopChecker tells whether a node may stop now.
type StopChecker interface {
	// StopWarnings returns the reasons why node should not stop now, or none if stopping is safe.
	// It must apply its own timeout. If the check fails, it must return the failure as a warning.
	StopWarnings(ctx context.Context, node string) []string
}

// stopCheckMsg carries the answer of the StopChecker to the dialog that asked.
type stopCheckMsg struct {
	dialog   *dialog
	warnings []string
}

// checkStop asks in the background whether a node may stop. The dialog's action cannot run until
// the answer has arrived.
func (m *model) checkStop(d *dialog, node string) tea.Cmd {
	if m.o.Stops == nil {
		return nil
	}
	d.checking = true
	return func() tea.Msg { return stopCheckMsg{d, m.o.Stops.StopWarnings(m.o.ctx, node)} }
}

// stopChecked handles the StopChecker's answer. If there are warnings, it shows them in the dialog,
// and a user who has already confirmed must confirm again.
func (m *model) stopChecked(msg stopCheckMsg) tea.Cmd {
	d := msg.dialog
	if m.dialog != d { // it was closed meanwhile
		return nil
	}
	d.checking = false
	if len(msg.warnings) == 0 && d.confirmedEarly {
		return m.confirm()
	}
	var lines []string
	for _, text := range msg.warnings {
		lines = append(lines, "Warning: "+escape.Controls(text)+".")
	}
	// Put the warnings first, because a small screen shows only the first line.
	d.text = append(lines, d.text...)
	if d.confirmedEarly {
		m.notify(true, "read the warning, and confirm again")
	}
	return nil
}
