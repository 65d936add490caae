package tui

import (
	"context"
	"encoding/base64"
	"fmt"
	"slices"
	"strings"
	"time"

	tea "github.com/charmbracelet/bubbletea"

	"tidal/node/api"
	"tidal/node/kit/defects"
	"tidal/node/kit/escape"
)

// Intervals and timeouts of the model.
const (
	frameEvery    = 250 * time.Millisecond // refresh interval
	actionTimeout = 10 * time.Second       // timeout of an action
	noticeFor     = 6 * time.Second        // display time of a notice
	drainTTL      = 10 * time.Minute       // lifetime of a drain claim made from the dashboard
)

// pictureSource is the model's data source. feed implements it.
type pictureSource interface {
	snapshot(now time.Time) Picture
	setQuery(q api.TableQuery)
	setFocus(to focus)
}

// model is the bubbletea model. It handles keys and messages, updates the viewState and starts
// actions. Only bubbletea's event loop uses it.
type model struct {
	viewState

	pictures pictureSource
	copy     func(string) error // writes a clipboard sequence to the terminal

	inCommandLine bool // The user has typed a colon; see swallowCommandLine.
}

type (
	tickMsg struct{} // periodic refresh
	newMsg  struct{} // the feed has a new status
	doneMsg struct {
		text string
		err  error
	}
)

func newModel(o Options, th theme, w pictureSource) *model {
	m := &model{viewState: viewState{o: o, th: th, now: time.Now}, pictures: w, copy: func(string) error { return nil }}
	m.nodes.sort = worstFirst
	m.tables.sort = worstFirst
	m.tables.filter = o.Filter
	m.clients.sort = busiestFirst
	if o.Sort != "" {
		m.tables.sort = o.Sort
	}
	m.p.Now = m.now()
	m.p.Cluster = o.Cluster
	return m
}

// Init implements tea.Model.
func (m *model) Init() tea.Cmd {
	if defects.On(m.o.Fault != "") {
		injectCrashOutsideEventLoop(m.o.Fault)
	}

	if defects.On(m.o.Fault == "command") {
		return func() tea.Msg {
			fail()
			return nil
		}
	}
	return tick()
}

func tick() tea.Cmd { return tea.Tick(frameEvery, func(time.Time) tea.Msg { return tickMsg{} }) }

// Update implements tea.Model.
func (m *model) Update(msg tea.Msg) (tea.Model, tea.Cmd) {
	var cmd tea.Cmd
	switch msg := msg.(type) {
	case tickMsg:
		if defects.On(m.o.Fault == "update") {
			fail()
		}
		m.refresh()
		cmd = tick()
	case newMsg:
		m.refresh()
	case tea.WindowSizeMsg:
		m.w = msg.Width
		m.h = msg.Height
	case tea.KeyMsg:
		cmd = m.keys(msg)
	case switchoverPlanMsg:
		m.switchoverPlanned(msg)
	case planMsg:
		m.planned(msg)
	case stopCheckMsg:
		cmd = m.stopChecked(msg)
	case doneMsg:
		if msg.err != nil {
			m.notify(true, "%s", escape.Controls(msg.err.Error()))
		} else {
			m.notify(false, "%s", msg.text)
		}
	}
	m.syncCursors()
	return m, cmd
}

// View implements tea.Model. The output never exceeds the screen's width or height.
func (m *model) View() string {
	if m.w <= 0 || m.h <= 0 {
		return ""
	}
	return strings.Join(m.renderer().screen(), "\n")
}

func (m *model) renderer() renderer { return renderer{&m.viewState} }

// refresh takes the feed's current picture, unless the screen is frozen.
func (m *model) refresh() {
	if !m.frozen {
		m.p = m.pictures.snapshot(m.now())
	}
}

func (m *model) notify(bad bool, format string, args ...any) {
	m.notice = notice{text: fmt.Sprintf(format, args...), bad: bad, until: m.now().Add(noticeFor)}
}

// syncCursors moves each cursor to its row's current position, and requests the visible tables.
func (m *model) syncCursors() {
	body := m.layout().body
	rows := m.nodeRows()
	m.nodes.sync(len(rows), body-1, func(key string) (int, bool) {
		i := slices.IndexFunc(rows, func(r nodeRow) bool { return r.id == key })
		return i, i >= 0
	}, func(i int) string { return rows[i].id })

	if m.view == viewEvents {
		events := m.eventRows()
		m.events.sync(len(events), body-1, func(key string) (int, bool) {
			i := slices.IndexFunc(events, func(e api.Event) bool { return e.ID == key })
			return i, i >= 0
		}, func(i int) string { return events[i].ID })
	}

	m.rolls.sync(len(m.p.Rolls), body-1, func(key string) (int, bool) {
		i := slices.IndexFunc(m.p.Rolls, func(r api.Roll) bool { return rollKey(&r) == key })
		return i, i >= 0
	}, m.rollKey)

	if m.view == viewProblems {
		m.syncProblems(body - 1)
	}
	if m.view == viewClients {
		m.syncClients(body)
	}
	m.syncTables(body - 1)
	if m.view == viewRows || m.view == viewChanges {
		m.syncEntries(body - 2)
	}

	if !m.frozen {
		m.pictures.setFocus(m.focus())
	}
	m.detailTop = max(0, min(m.detailTop, len(m.renderer().detail(body))-body))
}

// syncTables keeps the cursor on the same table when the rows move. Only a window of the list is
// loaded, so it also tells the feed which tables to fetch.
func (m *model) syncTables(height int) {
	matched := m.matched()
	m.tables.sync(matched, height, func(key string) (int, bool) {
		if i := m.tableIndex(key); i >= 0 {
			return i, true
		}
		// The selected table is not among the loaded ones. While a new query for it is pending,
		// treat it as found, so that the cursor stays on it.
		return m.tables.index, m.p.Query.Follow != nil && !sameQuery(m.p.Query, m.query(height))
	}, m.tableKey)
	if !m.frozen {
		m.pictures.setQuery(m.query(height))
	}
}

// actionLimit returns the time limit of an action. The limit is longer for a cluster of another
// system, such as etcd, because planning a roll there runs many external programs.
func (m *model) actionLimit() time.Duration {
	if m.o.Prober != nil {
		return 2 * time.Minute
	}
	return actionTimeout
}

// act returns a command that runs an action outside the event loop.
func (m *model) act(ctx context.Context, do func(context.Context) (string, error)) tea.Cmd {
	return func() tea.Msg {
		limited, cancel := context.WithTimeout(ctx, m.actionLimit())
		defer cancel()
		text, err := do(limited)
		return doneMsg{text, err}
	}
}

// yank copies text to the clipboard with the escape sequence OSC 52, which also works over ssh.
func (m *model) yank(what, text string) {
	if text == "" {
		return
	}
	seq := "\x1b]52;c;" + base64.StdEncoding.EncodeToString([]byte(text)) + "\x07"
	if m.o.Tmux {
		seq = "\x1bPtmux;" + strings.ReplaceAll(seq, "\x1b", "\x1b\x1b") + "\x1b\\"
	}
	if err := m.copy(seq); err != nil {
		m.notify(true, "cannot copy to the terminal's clipboard: %v", err)
		return
	}
	m.notify(false, "copied %s %s, if the terminal allows it", what, escape.Controls(text))
}
