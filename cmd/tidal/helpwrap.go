package main

import (
	"regexp"
	"strings"
	"unicode/utf8"

	"tidal/cmd/tidal/internal/console"
)

const (
	// helpWidth is the number of columns that a help page may use. It is the same in a pipe, because
	// that usually leads to a pager on the same terminal.
	helpWidth = 80

	helpIndent      = "   "     // of the lines below a heading
	continuedIndent = "       " // of the further lines of a command

	// maxNameWidth keeps one long flag from narrowing the descriptions of all others.
	maxNameWidth = 24
)

// fillLines joins parts into lines of at most width columns, and splits no part. The first line begins
// with firstPrefix, and the others with laterPrefix, which must not be shorter.
func fillLines(parts []string, firstPrefix, laterPrefix string, width int) []string {
	if oneLine := firstPrefix + strings.Join(parts, " "); utf8.RuneCountInString(oneLine) <= width {
		return []string{oneLine}
	}
	const noBreakSpace = "\u00a0"
	var words []string
	for _, part := range parts {
		words = append(words, strings.ReplaceAll(part, " ", noBreakSpace))
	}
	var lines []string
	prefix := firstPrefix
	for _, line := range console.Wrap(strings.Join(words, " "), width-len(laterPrefix)) {
		lines = append(lines, prefix+strings.ReplaceAll(line, noBreakSpace, " "))
		prefix = laterPrefix
	}
	return lines
}

// wrapProse wraps a description anew. It keeps empty lines, indented lines, and the line breaks that
// follow a full stop.
func wrapProse(text string) []string {
	var lines, words []string
	endParagraph := func() {
		if len(words) > 0 {
			lines = append(lines, fillLines(words, helpIndent, helpIndent, helpWidth)...)
		}
		words = nil
	}
	for line := range strings.SplitSeq(text, "\n") {
		if line == "" || strings.HasPrefix(line, " ") {
			endParagraph()
			lines = append(lines, strings.TrimRight(helpIndent+line, " "))
			continue
		}
		words = append(words, strings.Fields(line)...)
		if strings.HasSuffix(line, ".") {
			endParagraph()
		}
	}
	endParagraph()
	return lines
}

// wrapUsage wraps the forms in which a command is called, of which each line of text has one.
func wrapUsage(text string) []string {
	var lines []string
	for form := range strings.SplitSeq(text, "\n") {
		lines = append(lines, fillLines(commandParts(form), helpIndent, continuedIndent, helpWidth)...)
	}
	return lines
}

// wrapExample wraps a command line with backslashes, so that it can still be pasted into a shell.
func wrapExample(command string) string {
	if utf8.RuneCountInString(helpIndent+command) <= helpWidth {
		return helpIndent + command
	}
	const continuation = ` \`
	lines := fillLines(commandParts(command), helpIndent, continuedIndent, helpWidth-len(continuation))
	return strings.Join(lines, continuation+"\n")
}

// commandParts splits a command line at the spaces where it may be wrapped. Text in quotes or
// brackets stays together, and so does a flag with its value, as in --reason 'disk is full'.
func commandParts(command string) []string {
	const (
		quoted    = `'[^']*'|"[^"]*"`
		bracketed = `\[(?:[^][]|\[[^]]*\])*\]|\([^)]*\)`
	)
	var parts []string
	followsFlag := false
	for _, word := range regexp.MustCompile(`(?:`+quoted+`|`+bracketed+`|\S)+`).FindAllString(command, -1) {
		isValue := followsFlag && !strings.ContainsAny(word[:1], "-[(|<>")
		if isValue {
			parts[len(parts)-1] += " " + word
		} else {
			parts = append(parts, word)
		}
		followsFlag = strings.HasPrefix(word, "-")
	}
	return parts
}

// helpEntry is a command or a flag in a list.
type helpEntry struct {
	name        string
	description string
}

// wrapEntries lays a list out in two columns. A name that is too long gets a line of its own.
func wrapEntries(entries []helpEntry) []string {
	nameWidth := len("completion") // the groups of commands on one page then line up
	for _, entry := range entries {
		if width := utf8.RuneCountInString(entry.name); width <= maxNameWidth {
			nameWidth = max(nameWidth, width)
		}
	}
	margin := helpIndent + strings.Repeat(" ", nameWidth+2)
	var lines []string
	for _, entry := range entries {
		name := helpIndent + entry.name
		firstPrefix := margin
		if utf8.RuneCountInString(entry.name) > nameWidth {
			lines = append(lines, name)
		} else {
			firstPrefix = name + margin[utf8.RuneCountInString(name):]
		}
		lines = append(lines, fillLines(strings.Fields(entry.description), firstPrefix, margin, helpWidth)...)
	}
	return lines
}
