package tui

import (
	"fmt"
	"strings"

	"tidal/node/kit/escape"
)

// style is the semantic role of a piece of text. The theme defines its appearance.
type style uint8

const (
	plain style = iota
	faint
	strong
	title
	good
	moving
	joining
	draining
	unsure
	bad
	alarm // reverse video, for severe problems
	accent
	styles
)

// theme maps styles to SGR parameters, and chooses the drawing characters.
type theme struct {
	sgr      [styles]string
	selected string // extra SGR parameters for the row under the cursor
	ascii    bool
}

// Themes returns the names of the themes.
func Themes() []string { return []string{"auto", "dark", "light", "colour-blind", "mono"} }

// newTheme returns a theme by name. "mono" uses attributes but no colours; "none" uses neither.
func newTheme(name string, ascii bool) (theme, error) {
	t := theme{ascii: ascii}
	switch name {
	case "dark", "auto":
		t.sgr = [styles]string{
			faint:    "38;5;245",
			strong:   "1",
			title:    "1;38;5;81",
			good:     "38;5;75",
			moving:   "38;5;214",
			joining:  "38;5;147",
			draining: "38;5;221",
			unsure:   "38;5;250",
			bad:      "1;38;5;203",
			alarm:    "1;38;5;231;48;5;160",
			accent:   "38;5;81",
		}
		t.selected = "48;5;238"
	case "light":
		t.sgr = [styles]string{
			faint:    "38;5;243",
			strong:   "1",
			title:    "1;38;5;25",
			good:     "38;5;25",
			moving:   "38;5;130",
			joining:  "38;5;61",
			draining: "38;5;94",
			unsure:   "38;5;240",
			bad:      "1;38;5;160",
			alarm:    "1;38;5;231;48;5;160",
			accent:   "38;5;25",
		}
		t.selected = "48;5;254"
	case "colour-blind": // uses blue, orange and brightness instead of red and green
		t.sgr = [styles]string{
			faint:    "38;5;246",
			strong:   "1",
			title:    "1;38;5;117",
			good:     "38;5;39",
			moving:   "38;5;222",
			joining:  "38;5;153",
			draining: "38;5;222",
			unsure:   "38;5;250",
			bad:      "1;38;5;208",
			alarm:    "1;38;5;16;48;5;208",
			accent:   "38;5;117",
		}
		t.selected = "48;5;238"
	case "mono":
		t.sgr = [styles]string{faint: "2", strong: "1", title: "1", bad: "1", alarm: "1;7", accent: "1"}
		t.selected = "7"
	case "none":
	default:
		return t, fmt.Errorf("there is no theme %q: the themes are %s", escape.Controls(name), strings.Join(Themes(), ", "))
	}
	return t, nil
}

// paint writes text in a style.
func (t *theme) paint(st style, selected bool, s string) string {
	sgr := t.sgr[st]
	if selected && t.selected != "" {
		if sgr != "" {
			sgr += ";"
		}
		sgr += t.selected
	}
	if sgr == "" || s == "" {
		return s
	}
	return "\x1b[" + sgr + "m" + s + "\x1b[0m"
}

// glyph selects the Unicode or the ASCII form of a symbol.
func (t *theme) glyph(fancy, ascii string) string {
	if t.ascii {
		return ascii
	}
	return fancy
}

func (t *theme) ellipsis() string { return t.glyph("…", "~") }

// bars returns the sparkline glyphs, lowest first. The tallest one does not fill its cell, so that
// a sparkline does not touch the line above.
func (t *theme) bars() []string {
	if t.ascii {
		return []string{"_", ".", "-", "=", "#"}
	}
	return []string{"▁", "▁", "▂", "▃", "▄", "▅", "▆", "▇"}
}

// columns returns the chart glyphs, from empty to a full cell.
func (t *theme) columns() []string {
	if t.ascii {
		return []string{"_", "#"}
	}
	return []string{"▁", "▁", "▂", "▃", "▄", "▅", "▆", "▇", "█"}
}

// line is a line of the screen, made of pieces.
type line struct {
	parts    []part
	selected bool
}

type part struct {
	style style
	text  string
}

func (l *line) add(st style, format string, args ...any) {
	if len(args) > 0 {
		format = fmt.Sprintf(format, args...)
	}
	l.parts = append(l.parts, part{st, format})
}

func (l *line) width() int {
	n := 0
	for _, p := range l.parts {
		n += width(p.text)
	}
	return n
}

// text returns a line without its styles.
func (l *line) text() string {
	var b strings.Builder
	for _, p := range l.parts {
		b.WriteString(p.text)
	}
	return b.String()
}

// narrowMark is the minimum width at which truncated lines get an ellipsis.
const narrowMark = 12

// draw renders a line in at most w cells, or exactly w with fill. A truncated line ends with an
// ellipsis.
func (t *theme) draw(l line, w int, fill bool) string {
	var b strings.Builder
	left := w
	mark := ""
	if w >= narrowMark && width(strings.TrimRight(l.text(), " ")) > w {
		mark = t.ellipsis()
		left -= width(mark)
	}
	for _, p := range l.parts {
		s := cut(p.text, left)
		left -= width(s)
		if len(s) < len(p.text) {
			s += mark
			b.WriteString(t.paint(p.style, l.selected, s))
			break
		}
		b.WriteString(t.paint(p.style, l.selected, s))
	}
	if (fill || l.selected) && left > 0 {
		b.WriteString(t.paint(plain, l.selected, strings.Repeat(" ", left)))
	}
	return b.String()
}

// lineOf returns a line that has one part.
func lineOf(st style, format string, args ...any) line {
	var l line
	l.add(st, format, args...)
	return l
}
