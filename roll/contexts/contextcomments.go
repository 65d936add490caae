package contexts

import (
	"slices"
	"strings"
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
