package tui

import (
	"slices"
	"strings"

	tea "github.com/charmbracelet/bubbletea"

	"tidal/node/api"
	"tidal/node/kit/escape"
)

// keys handles a key message, which may hold several keys that arrived together.
func (m *model) keys(msg tea.KeyMsg) tea.Cmd {
	if msg.Type != tea.KeyRunes || (len(msg.Runes) <= 1 && !msg.Paste) {
		return m.key(msg.String(), string(msg.Runes))
	}
	if msg.Paste {
		m.paste(string(msg.Runes))
		return nil
	}
	var all []tea.Cmd
	for _, r := range msg.Runes {
		all = append(all, m.key(string(r), string(r)))
	}
	return tea.Sequence(all...)
}

// paste inserts text into the active input field, if any.
func (m *model) paste(text string) {
	text = strings.Join(strings.Fields(escape.Controls(text)), " ")
	switch {
	case m.dialog != nil:
		m.dialog.typed += text
	case m.input != nil:
		m.typeFilter(m.input.text + text)
	}
}

// key handles one key. text is empty unless the key is printable.
func (m *model) key(name, text string) tea.Cmd {
	if name == "ctrl+c" {
		return func() tea.Msg { return tea.InterruptMsg{} }
	}
	switch {
	case m.dialog != nil:
		return m.dialogKey(name, text)
	case m.input != nil:
		m.inputKey(name, text)
		return nil
	case m.help:
		m.helpKey(name)
		return nil
	}
	if m.swallowCommandLine(name, text) || m.moveKey(name) {
		return nil
	}
	return m.viewKey(name)
}

// swallowCommandLine ignores a colon and the text that follows it, and reports whether it has
// consumed the key. Users of k9s and vi type commands such as ":deploy" out of habit, and those
// letters must not trigger shortcuts. The command ends with Enter, Escape or any other non-printing
// key except Backspace.
func (m *model) swallowCommandLine(name, text string) bool {
	if name != ":" && !m.inCommandLine {
		return false
	}
	m.inCommandLine = text != "" || name == "backspace"
	if m.inCommandLine {
		m.notify(true, "top has no command line: press esc, then ? for the keys")
	} else {
		m.notice = notice{}
	}
	return true
}

// moveKey handles cursor keys, and reports whether name is one.
func (m *model) moveKey(name string) bool {
	const allTheWay = 1 << 30 // more rows than any list has
	var by int
	switch name {
	case "up", "k":
		by = -1
	case "down", "j":
		by = 1
	case "pgup":
		by = -max(m.page(), 1)
	case "pgdown":
		by = max(m.page(), 1)
	case "ctrl+u":
		by = -max(m.page()/2, 1)
	case "ctrl+d":
		by = max(m.page()/2, 1)
	case "home", "g":
		by = -allTheWay
	case "end", "G":
		by = allTheWay
	default:
		return false
	}

	if l := m.list(); l != nil {
		n, keyOf := m.rows()
		l.move(by, n, keyOf)
	} else {
		m.detailTop += by // syncCursors clamps it
	}
	return true
}

// viewKey handles the keys for navigation and actions.
func (m *model) viewKey(name string) tea.Cmd {
	m.notice = notice{} // a key dismisses the notice
	if m.o.Prober != nil && needsTidal(name) {
		m.notify(true, "that key is only for tidal's own clusters: ? lists the keys")
		return nil
	}
	switch name {
	case "q":
		return m.quit()
	case "ctrl+z":
		return tea.Suspend
	case "1", "n":
		m.show(viewNodes)
	case "2", "t":
		m.show(viewTables)
	case "3", "e":
		m.show(viewEvents)
	case "4":
		m.show(viewRolls)
	case "5", "!":
		m.show(viewProblems)
	case "6":
		m.show(viewClients)
	case "tab":
		m.showNext(1)
	case "shift+tab":
		m.showNext(lists - 1)
	case "?", "h", "f1":
		m.help = true
		m.helpScroll = 0
	case "esc", "backspace", "left":
		m.leave()
	case "enter", "right", "l":
		m.open()
	case "p", " ":
		m.frozen = !m.frozen
		m.refresh()
	case "f":
		m.scalesFixed = !m.scalesFixed
		m.scales = [2]float64{}
	case "y":
		m.copySelected()
	case "d":
		return m.askDrain()
	case "u":
		m.askUndrain()
	case "o":
		m.askHandOver()
	case "R":
		return m.askRoll()
	case "L":
		return m.askSwitchover()
	default:
		m.tableViewKey(name)
	}
	return nil
}

// tableViewKey handles the keys for the columns and the content of tables.
func (m *model) tableViewKey(name string) {
	switch name {
	case "c":
		if m.view == viewTables {
			m.showActivity = !m.showActivity
		}
	case "b":
		m.browse(viewRows)
	case "F":
		m.browse(viewChanges)
	case "]":
		m.turnPage(1)
	case "[":
		m.turnPage(-1)
	default:
		m.listKey(name)
	}
}

// listKey handles the keys for sorting and filtering.
func (m *model) listKey(name string) {
	l := m.list()
	if l == nil {
		return
	}
	switch name {
	case "/":
		if m.view != viewRolls && m.view != viewProblems {
			m.input = &input{text: l.filter, was: l.filter}
		}
	case "s", ">", "S", "<":
		cols := m.sortable()
		if len(cols) == 0 {
			return
		}
		by, down := strings.CutPrefix(l.sort, "-")
		step := 1
		if name == "S" || name == "<" {
			step = len(cols) - 1
		}
		l.sort = cols[(slices.Index(cols, by)+step)%len(cols)]
		if down {
			l.sort = "-" + l.sort
		}
	case "r":
		if by, down := strings.CutPrefix(l.sort, "-"); down {
			l.sort = by
		} else if by != "" {
			l.sort = "-" + by
		}
	}
}

func (m *model) show(v view) {
	m.view = v
	m.back = nil
	m.detailTop = 0
}

// showNext moves forward by step tabs, skipping the tabs that this cluster does not have.
func (m *model) showNext(step view) {
	next := (m.currentTab() + step) % lists
	for !m.offers(next) {
		next = (next + step) % lists
	}
	m.show(next)
}

func (m *model) enter(v view) {
	m.back = append(m.back, m.view)
	m.view = v
	m.detailTop = 0
}

// leave goes back one step: out of a detail, or out of a filter.
func (m *model) leave() {
	switch l := m.list(); {
	case len(m.back) > 0:
		m.view = m.back[len(m.back)-1]
		m.back = m.back[:len(m.back)-1]
	case l != nil && l.filter != "":
		l.filter = ""
	case m.view == viewNode || m.view == viewTable:
		m.view = m.currentTab()
	}
}

// open goes one step deeper: from a list to the row under the cursor, from a node to
// its tables.
func (m *model) open() {
	switch m.view {
	case viewNodes:
		if r := m.selectedNode(); r != nil {
			m.node = r.id
			m.enter(viewNode)
		}
	case viewNode:
		m.openTables("node=" + m.node)
	case viewTables:
		if t := m.selectedTable(); t != nil {
			m.table = t.ID
			m.scales = [2]float64{}
			m.enter(viewTable)
		}
	case viewEvents:
		m.openEvent()
	case viewProblems:
		m.openProblem()
	case viewClients:
		if c := m.selectedClient(); c != nil && c.Table != "" {
			m.openTables("name=" + c.Table)
		}
	case viewTable:
		m.browse(viewRows)
	case viewRows, viewChanges:
		if e, ok := m.selectedEntry(); ok {
			m.browser.row = e
			m.enter(viewRow)
		}
	case viewRolls, viewRow:
	}
}

// openTables goes to the tables that match a filter.
func (m *model) openTables(filter string) {
	if !m.offers(viewTables) {
		return
	}
	m.tables.filter = filter
	m.tables.key = ""
	m.tables.index = 0
	m.enter(viewTables)
}

// openEvent goes to the node that an event is about.
func (m *model) openEvent() {
	rows := m.eventRows()
	if m.events.index >= len(rows) {
		return
	}
	e := rows[m.events.index]
	if e.Member == "" {
		if len(e.Tables) > 0 {
			m.openTables("name=" + e.Tables[0])
		}
		return
	}
	m.node = escape.Controls(e.Member)
	m.enter(viewNode)
}

func (m *model) copySelected() {
	switch m.view {
	case viewNodes, viewNode:
		if r := m.selectedNode(); r != nil {
			m.yank("boot id", r.incarnation)
		}
	case viewTables, viewTable:
		if t := m.selectedTable(); t != nil {
			m.yank("table id", t.ID.String())
		}
	case viewEvents:
		if rows := m.eventRows(); m.events.index < len(rows) {
			m.yank("event", eventText(&rows[m.events.index]))
		}
	case viewRows, viewChanges, viewRow:
		if e, ok := m.selectedEntry(); ok {
			m.yank("key", escape.Controls(e.key)) // Escape the key, because the user may paste it into a terminal.
		}
	case viewRolls:
		m.yank("roll", m.rollKey(m.rolls.index))
	case viewClients:
		if c := m.selectedClient(); c != nil {
			m.yank("client", escape.Controls(c.Client))
		}
	case viewProblems:
		if r := m.selectedProblem(); r != nil {
			m.yank("problem", r.subject+": "+r.Text)
		}
	}
}

// inputKey handles a key in the filter field. The filter applies while it is typed.
func (m *model) inputKey(name, text string) {
	switch name {
	case "enter":
		if l := m.list(); l == nil || l.filter == m.input.text {
			m.input = nil
		} else { // invalid filter: show the error again and keep editing
			m.typeFilter(m.input.text)
		}
	case "esc":
		m.typeFilter(m.input.was)
		m.input = nil
	case "backspace":
		m.typeFilter(cut(m.input.text, width(m.input.text)-1))
	case "ctrl+u":
		m.typeFilter("")
	case "up", "down":
		m.moveKey(name)
	default:
		if text != "" {
			m.typeFilter(m.input.text + escape.Controls(text))
		}
	}
}

// typeFilter updates the filter field, and applies the filter if it is valid.
func (m *model) typeFilter(text string) {
	l := m.list()
	if m.input == nil || l == nil {
		return
	}
	m.input.text = text

	var err error
	switch m.view {
	case viewNodes:
		_, err = api.ParseFilter(text, m.nodeFields()[1:])
	case viewTables:
		_, err = api.ParseFilter(text, api.TableFields())
	case viewEvents:
		_, err = api.ParseFilter(text, eventFields())
	case viewClients:
		_, err = api.ParseFilter(text, api.TrafficColumns())
	case viewRows, viewChanges: // Here the filter is a key prefix, so any text is valid.
		m.browser.pageStarts = nil
		l.key = ""
		l.index = 0
	case viewRolls, viewProblems, viewNode, viewTable, viewRow:
	}

	if err != nil {
		m.notify(true, "%s", escape.Controls(err.Error()))
		return
	}
	l.filter = text
	m.notice = notice{}
}

func (m *model) helpKey(name string) {
	switch name {
	case "up", "k":
		m.helpScroll--
	case "down", "j":
		m.helpScroll++
	case "pgup", "ctrl+u":
		m.helpScroll -= max(m.h/2, 1)
	case "pgdown", "ctrl+d", " ":
		m.helpScroll += max(m.h/2, 1)
	default:
		m.help = false
	}
	m.helpScroll = max(0, min(m.helpScroll, len(m.helpLines())-1))
}
