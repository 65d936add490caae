package tui

// list holds the cursor, sort order and filter of a list whose rows can change at any time. The
// cursor stays on the first row until the user moves it. After that it stays with the selected row,
// even if the row changes its position.
type list struct {
	// key identifies the selected row. It is empty if the cursor is on the first row, or on one
	// that is not loaded.
	key    string
	index  int    // position of the cursor
	top    int    // first row shown
	height int    // rows shown
	sort   string // sort column; a leading minus reverses the order
	filter string
}

// sync moves the cursor to its row's current position. find returns the index of a key. keyOf
// returns the key at an index, or "" if that row is not loaded.
func (l *list) sync(n, height int, find func(string) (int, bool), keyOf func(int) string) {
	l.height = max(height, 0)
	switch i, found := find(l.key); {
	case l.key == "":
		// The cursor was never moved, or is on a row that was not loaded.
	case found:
		l.index = i
	default: // The row is gone, so the lines below select its neighbour.
		l.key = ""
	}
	l.index = max(0, min(l.index, n-1))
	if l.key == "" && l.index > 0 {
		l.key = keyOf(l.index)
	}
	// Scroll up if the cursor is above the screen, or if lines at the bottom would stay empty.
	l.top = min(l.top, l.index, n-l.height)
	// Scroll down if the cursor is below the screen.
	l.top = max(l.top, l.index-l.height+1, 0)
}

// move moves the cursor among n rows.
func (l *list) move(by, n int, keyOf func(int) string) {
	l.index = max(0, min(l.index+by, n-1))
	l.key = ""
	if l.index > 0 {
		l.key = keyOf(l.index)
	}
	l.top = max(min(l.top, l.index), l.index-l.height+1, 0)
}

// column is one column of a list.
type column struct {
	id    string // the sort key, or "" if the column is not sortable
	title string
	width int  // in cells; a maximum for the first column
	right bool // align right
	rank  int  // columns of higher rank are dropped first on narrow screens
}

// cell is one column of a row.
type cell struct {
	text  string
	style style
}

const (
	gutter = 2 // cells before the first column, for the cursor
	gap    = 2 // cells between columns

	// neverShown is a rank that hides a column on screens of any width.
	neverShown = 10
)

// chooseColumns returns the indexes and widths of the columns that fit into w cells. The argument
// narrowest is the number of cells to reserve for the first column. That column also gets any space
// that is left over, up to cols[0].width.
func chooseColumns(cols []column, w, narrowest int) (chosen, widths []int) {
	used := gutter + narrowest
	take := make([]bool, len(cols))
	take[0] = true
	for rank := range neverShown {
		for i, c := range cols {
			if i > 0 && c.rank == rank && used+gap+c.width <= w {
				take[i] = true
				used += gap + c.width
			}
		}
	}
	first := min(cols[0].width, narrowest+max(0, w-used))
	for i, c := range cols {
		switch {
		case i == 0:
			chosen = append(chosen, i)
			widths = append(widths, max(1, min(first, w-gutter)))
		case take[i]:
			chosen = append(chosen, i)
			widths = append(widths, c.width)
		}
	}
	return chosen, widths
}

// heading renders the column titles, with an arrow on the sort column.
func (t *theme) heading(cols []column, chosen, widths []int, by string) line {
	var l line
	l.add(faint, "  ")
	for n, i := range chosen {
		c := cols[i]
		text := c.title
		st := faint
		if c.id != "" && (by == c.id || by == "-"+c.id) {
			st = accent
			mark := t.glyph("▴", "^")
			if by[0] == '-' {
				mark = t.glyph("▾", "v")
			}
			if width(text)+1 > widths[n] {
				text = cut(text, widths[n]-1)
			}
			text += mark
		}
		if n > 0 {
			l.add(faint, "  ")
		}
		l.add(st, fit(text, widths[n], c.right, ""))
	}
	return l
}

// row renders a row.
func (t *theme) row(cols []column, cells []cell, chosen, widths []int, selected bool) line {
	l := line{selected: selected}
	mark := "  "
	if selected {
		mark = t.glyph("▸ ", "> ")
	}
	l.add(accent, mark)
	for n, i := range chosen {
		if n > 0 {
			l.add(plain, "  ")
		}
		l.add(cells[i].style, fit(cells[i].text, widths[n], cols[i].right, t.ellipsis()))
	}
	return l
}
