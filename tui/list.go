package tui

import (
	"slices"

	"tidal/node/kit/phrase"
)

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
	most  int  // a later column grows up to this width if cells are left over; 0 if it does not grow
	right bool // align right
	rank  int  // columns of higher rank are dropped first on narrow screens
}

// forPerson gives columns the titles that a terminal shows. It changes cols, and returns it.
func forPerson(cols []column) []column {
	for i := range cols {
		cols[i].title = phrase.Heading(cols[i].title)
	}
	return cols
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
// narrowest is the number of cells to reserve for the first column.
//
// A wider screen never loses a column, as long as the reserved widths grow more slowly than w. That is why no column
// takes the place of a more important one that is too wide: it would have to give way again.
func chooseColumns(cols []column, w, narrowest int) (chosen, widths []int) {
	var byRank []int
	for i := 1; i < len(cols); i++ {
		byRank = append(byRank, i)
	}
	slices.SortStableFunc(byRank, func(a, b int) int { return cols[a].rank - cols[b].rank })

	chosen = []int{0}
	spare := w - gutter - narrowest
	for _, i := range byRank {
		if cols[i].rank >= neverShown || gap+cols[i].width > spare {
			break
		}
		chosen = append(chosen, i)
		spare -= gap + cols[i].width
	}
	slices.Sort(chosen)

	// The cells that are left over go to the columns that can grow, from left to right.
	first := min(cols[0].width, narrowest+max(spare, 0))
	spare -= first - narrowest
	widths = []int{max(1, min(first, w-gutter))}
	for _, i := range chosen[1:] {
		growth := max(0, min(cols[i].most-cols[i].width, spare))
		widths = append(widths, cols[i].width+growth)
		spare -= growth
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
