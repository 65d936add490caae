package tui

import (
	"slices"
	"strconv"
	"strings"

	"tidal/node/kit/bytesize"
	"tidal/node/kit/escape"
	"tidal/node/kit/plural"
)

// browser is the state of the views of a table's rows and changes.
type browser struct {
	list // The list's filter is used as a key prefix.

	table string
	// pageStarts is a stack with one key for each page from the second to the current one. Each
	// page begins after its key. The stack is empty on the first page.
	pageStarts []string
	row        entry // the entry that viewRow shows
}

// focus returns which content the feed must read for the current view. While a single row is open,
// the feed goes on reading the list from which it was opened.
func (vs *viewState) focus() focus {
	v := vs.view
	b := &vs.browser
	if v == viewRow {
		v = vs.back[len(vs.back)-1]
	}
	switch t := vs.selectedTable(); {
	case v == viewRows && len(b.pageStarts) > 0:
		return focus{view: v, table: b.table, prefix: b.filter, after: b.pageStarts[len(b.pageStarts)-1]}
	case v == viewRows, v == viewChanges:
		return focus{view: v, table: b.table, prefix: b.filter}
	case v == viewTable && t != nil && t.Activity != nil && t.Activity.Locks > 0:
		return focus{view: v, table: t.Name}
	case v == viewClients:
		return focus{view: v}
	}
	return focus{}
}

// content returns the data that the feed has read for the current view. It is empty if the feed's
// data still belongs to another view.
func (vs *viewState) content() content {
	if vs.p.content.focus != vs.focus() {
		return content{}
	}
	return vs.p.content
}

// entries returns a table's rows in key order, or its changes with the newest first.
func (vs *viewState) entries() []entry {
	all := vs.content().entries
	if vs.view == viewChanges {
		all = slices.Clone(all[max(0, len(all)-changesHeld):])
		slices.Reverse(all)
	}
	return all
}

// id identifies an entry in its list.
func (e *entry) id() string {
	if e.at.IsZero() {
		return e.key
	}
	return e.version.String() + " " + e.key
}

func (m *model) syncEntries(height int) {
	all := m.entries()
	m.browser.sync(len(all), height, func(id string) (int, bool) {
		i := slices.IndexFunc(all, func(e entry) bool { return e.id() == id })
		return i, i >= 0
	}, func(i int) string { return all[i].id() })
}

// browse shows the rows or the changes of the selected table, or switches between those two views.
func (m *model) browse(v view) {
	switch t := m.selectedTable(); {
	case m.view == viewRows || m.view == viewChanges:
		m.view = v
		m.browser = browser{table: m.browser.table, list: list{filter: m.browser.filter}}
	case t != nil:
		m.browser = browser{table: t.Name}
		m.enter(v)
	}
}

// turnPage goes to the next page of rows, or to the previous one.
func (m *model) turnPage(by int) {
	switch b := &m.browser; {
	case m.view != viewRows:
		return
	case by > 0 && m.content().next != "":
		b.pageStarts = append(b.pageStarts, m.content().next)
	case by < 0 && len(b.pageStarts) > 0:
		b.pageStarts = b.pageStarts[:len(b.pageStarts)-1]
	default:
		return
	}
	m.browser.key = ""
	m.browser.index = 0
}

// selectedEntry returns the entry that is open in the detail view, or else the entry under the cursor.
func (vs *viewState) selectedEntry() (entry, bool) {
	if vs.view == viewRow {
		return vs.browser.row, true
	}
	if all := vs.entries(); vs.browser.index < len(all) {
		return all[vs.browser.index], true
	}
	return entry{}, false
}

// excerpt returns the escaped beginning of a text, for a column of w cells. It cuts the text first,
// so that a long value is not escaped in full.
func excerpt(text string, w int) string { return escape.Controls(text[:min(len(text), 8*max(w, 1))]) }

// entryList renders the rows or the changes of a table.
func (rd renderer) entryList(w, h int) []string {
	c := rd.content()
	all := rd.entries()

	key := len("KEY")
	for i := range all {
		key = max(key, width(excerpt(all[i].key, w/2)))
	}
	reservedForKey := min(key, 16)
	key = min(key, max(w*2/5, 8))
	cols := []column{{title: "KEY", width: key}, {title: "VERSION", width: 11, rank: 2}, {title: "SIZE", width: 6, right: true, rank: 1}}
	if rd.view == viewChanges {
		cols = append(cols, column{title: "TIME", width: 8, rank: 1})
	}

	chosen, widths := chooseColumns(cols, w-w/4, reservedForKey)
	rest := w - gutter
	for _, n := range widths {
		rest -= n + gap
	}
	if rest > 0 {
		chosen = append(chosen, len(cols))
		widths = append(widths, rest)
	}
	cols = append(cols, column{title: "VALUE"})

	out := []string{rd.th.draw(rd.th.heading(cols, chosen, widths, ""), w, false)}
	for i := rd.browser.top; i < min(len(all), rd.browser.top+h-2); i++ {
		e := &all[i]
		cells := []cell{{excerpt(e.key, key), strong}, {e.version.String(), faint}, {bytesize.Compact(float64(e.size)), plain}}
		value := cell{excerpt(e.value, rest), plain}
		if e.deleted {
			cells[2].text = none
			value = cell{"deleted", moving}
		}
		if rd.view == viewChanges {
			cells = append(cells, cell{rd.p.clock(e.at, "15:04:05"), faint})
		}
		out = append(out, rd.th.draw(rd.th.row(cols, append(cells, value), chosen, widths, i == rd.browser.index), w, false))
	}

	for _, l := range rd.entryStatus(&c, w) {
		out = append(out, rd.th.draw(l, w, false))
	}
	return out
}

// entryStatus renders the line below the list, which shows an error, the reason why the list is
// empty, or the current page.
func (rd renderer) entryStatus(c *content, w int) []line {
	var text string
	switch {
	case c.err != nil:
		return errorLines(c.err, w)
	case !c.read:
		text = "reading"
	case rd.view == viewChanges && len(c.entries) == 0:
		text = "no change yet"
	case rd.view == viewChanges:
		text = "following; the newest change is first"
	case len(c.entries) == 0 && rd.browser.filter != "":
		text = "no key begins with the filter"
	case len(c.entries) == 0:
		text = "no row"
	case c.next != "":
		text = "page " + strconv.Itoa(len(rd.browser.pageStarts)+1) + "; ] shows the next"
	case len(rd.browser.pageStarts) > 0:
		text = "the last page; [ shows the previous"
	}
	return []line{lineOf(faint, "  %s", text)}
}

func errorLines(err error, w int) (out []line) {
	for _, part := range wrap(escape.Controls(err.Error()), w-4) {
		out = append(out, lineOf(bad, "  %s", part))
	}
	return out
}

// rowDetail renders a row as it was when it was opened.
func (rd renderer) rowDetail(w int) []line {
	e := &rd.browser.row
	var out []line
	for _, text := range breakLines(e.key, w-4) {
		out = append(out, heading("%s", text))
	}
	out = append(out, fact("version", plain, "%s", e.version))
	switch {
	case e.deleted:
		return append(out, fact("value", moving, "deleted"))
	case e.size > len(e.value):
		out = append(out, fact("size", plain, "%d bytes, of which the first %d are shown", e.size, len(e.value)))
	default:
		out = append(out, fact("size", plain, "%s", plural.Count(e.size, "byte")))
	}
	out = append(out, line{})
	for text := range strings.SplitSeq(e.value, "\n") {
		for _, part := range breakLines(text, w-4) {
			out = append(out, lineOf(plain, "  %s", part))
		}
	}
	return out
}

// breakLines escapes a text, and breaks it into lines of at most w cells. Unlike wrap it keeps
// every space.
func breakLines(text string, w int) []string {
	var out []string
	text = escape.Controls(text)
	start := 0
	used := 0
	for i, r := range text {
		// Count at least one cell for each rune, so that zero-width combining marks cannot make a
		// line arbitrarily long.
		n := max(width(string(r)), 1)
		if used+n > w && i > start {
			out = append(out, text[start:i])
			start = i
			used = 0
		}
		used += n
	}
	return append(out, text[start:])
}
