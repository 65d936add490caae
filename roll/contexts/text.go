package contexts

import (
	"fmt"
	"slices"
	"strings"

	"github.com/pelletier/go-toml/v2/unstable"

	"tidal/node/config"
	"tidal/node/kit/usertext"
)

// spansWithComments locates the selected expressions of a valid text. Each span covers a run of them, with all lines
// between them and with the comment directly above the first.
func spansWithComments(text string, isSelected func(expression) bool) []span {
	var spans []span
	previousEnd := 0
	previousIsSelected := false

	for _, e := range expressions(text) {
		selected := isSelected(e)
		if selected && previousIsSelected {
			spans[len(spans)-1].to = e.lines.to
		} else if selected {
			spans = append(spans, span{commentStart(text, previousEnd, e), e.lines.to})
		}
		previousEnd = e.lines.to
		previousIsSelected = selected
	}
	return spans
}

// withoutCommentAbove returns the text without the comment directly above the heading or setting at path.
func withoutCommentAbove(text string, path []string) string {
	previousEnd := 0
	for _, e := range expressions(text) {
		if slices.Equal(e.path, path) {
			return text[:commentStart(text, previousEnd, e)] + text[e.lines.from:]
		}
		previousEnd = e.lines.to
	}
	return text
}

// commentStart returns the offset of the comment directly above e, or that of e if it has none. previousEnd is the end
// of the expression before e, so only comments and empty lines lie between the two.
func commentStart(text string, previousEnd int, e expression) int {
	start := previousEnd
	offset := previousEnd
	for line := range strings.Lines(text[previousEnd:e.lines.from]) {
		offset += len(line)
		if isBlank(line) {
			start = offset
		}
	}
	return start
}

// withoutSpans returns the text without some spans of whole lines, which must be in ascending order. A span that is a
// whole paragraph takes the empty line above it along.
func withoutSpans(text string, spans []span) string {
	// Cut from the end, so that earlier offsets stay valid.
	for _, cut := range slices.Backward(spans) {
		before := text[:cut.from]
		after := text[cut.to:]

		lineAboveStart := strings.LastIndexByte(strings.TrimSuffix(before, "\n"), '\n') + 1
		lineAbove := before[lineAboveStart:]
		lineBelow, _, _ := strings.Cut(after, "\n")
		if isBlank(lineAbove) && isBlank(lineBelow) {
			before = before[:lineAboveStart]
		}
		text = before + after
	}
	return text
}

func isBlank(line string) bool { return strings.TrimSpace(line) == "" }

// PlaceOfSetting returns PATH:LINE for a key of the operator's file, or only the path if the key
// cannot be found. linesBefore selects a later line of a string that has several. A key within an
// inline table gets the line on which that table begins.
func PlaceOfSetting(path string, key []string, linesBefore int) string {
	if !IsContexts(path) { // A pipe cannot be read again.
		return path
	}
	content, _ := usertext.ReadFile(path, config.MaxFile) // Without content, no key is found.
	text := string(content)
	for _, e := range expressions(text) {
		if e.heading || len(e.path) > len(key) || !slices.Equal(e.path, key[:len(e.path)]) {
			continue
		}
		line := 1 + strings.Count(text[:e.value.from], "\n")
		firstLine, _, hasSeveralLines := strings.Cut(text[e.value.from:e.value.to], "\n")
		if hasSeveralLines && len(e.path) == len(key) {
			line += linesBefore
			if strings.Trim(firstLine, "'\"\r") == "" { // TOML drops a line end right after the quotes.
				line++
			}
		}
		return fmt.Sprintf("%s:%d", path, line)
	}
	return path
}

// withSetting returns the text with a key set. A new key comes first in its section, and a new section at the end.
func withSetting(text string, path []string, value string) string {
	for _, e := range expressions(text) {
		if !e.heading && slices.Equal(e.path, path) {
			return text[:e.value.from] + value + text[e.value.to:]
		}
	}

	section := path[:len(path)-1]
	line := path[len(path)-1] + " = " + value + "\n"
	if extended := withLineAfter(text, section, line); extended != text {
		return extended
	}

	return withLineEnd(text) + "\n[" + strings.Join(section, ".") + "]\n" + line
}

// withLineAfter returns the text with a line inserted after the setting at path.
func withLineAfter(text string, path []string, line string) string {
	for _, e := range expressions(text) {
		if slices.Equal(e.path, path) {
			return withLineEnd(text[:e.lines.to]) + line + text[e.lines.to:]
		}
	}
	return text
}

// withTopLevelKey returns the text with a key set that belongs to no section.
func withTopLevelKey(text, key, value string) string {
	for _, e := range expressions(text) {
		if slices.Equal(e.path, []string{key}) {
			return text[:e.value.from] + config.Quote(value) + text[e.value.to:]
		}
	}
	return key + " = " + config.Quote(value) + "\n" + text // Such keys must precede the sections.
}

// without returns the text without the lines of the headings and settings at or below path. Comments on lines of their
// own stay.
func without(text string, path ...string) string {
	var out []byte
	at := 0
	for _, e := range expressions(text) {
		if e.isAtOrBelow(path) {
			kept := text[at:e.lines.from]
			if e.heading && (kept == "\n" || strings.HasSuffix(kept, "\n\n")) {
				kept = kept[:len(kept)-1] // the empty line above a section
			}
			out = append(out, kept...)
			at = e.lines.to
		}
	}
	return string(out) + text[at:]
}

// withLineEnd returns the text with its last line ended.
func withLineEnd(text string) string {
	if strings.HasSuffix(text, "\n") {
		return text
	}
	return text + "\n"
}

// span is a part of the text.
type span struct{ from, to int }

// expression is a heading or a setting of a TOML text.
type expression struct {
	heading bool
	path    []string // from the top of the file
	lines   span
	value   span // of a setting
}

// isAtOrBelow reports whether the expression has the given path, or is a part of what has that path.
func (e expression) isAtOrBelow(path []string) bool {
	return len(e.path) >= len(path) && slices.Equal(e.path[:len(path)], path)
}

// expressions locates the headings and settings of a valid text.
func expressions(text string) (all []expression) {
	var p unstable.Parser
	var under []string
	for p.Reset([]byte(text)); p.NextExpression(); {
		node := p.Expression()
		e := expression{heading: node.Kind != unstable.KeyValue}
		if !e.heading {
			e.path = slices.Clone(under)
		}
		last := 0
		for it := node.Key(); it.Next(); {
			e.path = append(e.path, string(it.Node().Data))
			last = int(it.Node().Raw.Offset + it.Node().Raw.Length)
		}
		e.lines = span{strings.LastIndexByte(text[:last], '\n') + 1, lineEnd(text, last)}
		if e.heading {
			under = e.path
		} else {
			e.value = span{last + strings.IndexByte(text[last:], '=') + 1, int(node.Raw.Offset + node.Raw.Length)}
			e.value.from += len(text[e.value.from:]) - len(strings.TrimLeft(text[e.value.from:], " \t"))
			e.lines.to = lineEnd(text, e.value.to)
		}
		all = append(all, e)
	}
	return all
}

// lineEnd returns the offset of the next line.
func lineEnd(text string, at int) int {
	if n := strings.IndexByte(text[at:], '\n'); n >= 0 {
		return at + n + 1
	}
	return len(text)
}
