package console

import (
	"io"
	"os"
	"regexp"
	"strings"

	"github.com/charmbracelet/x/ansi"
	"github.com/urfave/cli/v2"
	"golang.org/x/term"

	"tidal/node/kit/escape"
)

// TerminalWidth returns the number of columns of a terminal, or 0 for a pipe or a file.
func TerminalWidth(stream io.Writer) int {
	file, isFile := stream.(*os.File)
	if !isFile {
		return 0
	}
	width, _, err := term.GetSize(int(file.Fd()))
	if err != nil {
		return 0
	}
	return width
}

// WideOutputFlag returns -o for a command that calls FitToTerminal.
func WideOutputFlag() cli.Flag { return FormatFlag(FormatTable, FormatWide, FormatJSON) }

// FitToTerminal makes the following tables and messages fit the width of the terminal, unless the
// user has passed `-o wide`. Output to a pipe or a file never changes, because scripts read it.
func (a *App) FitToTerminal(c *cli.Context) {
	if Format(c) == FormatWide {
		return
	}
	a.stdoutWidth = TerminalWidth(a.Stdout)
	a.stderrWidth = TerminalWidth(a.Stderr)
}

// wrapMessage breaks the long lines of a message between words, and indents their continuations. A
// width of 0 leaves the message as it is.
func wrapMessage(message string, width int) string {
	const indent = "  "
	if width <= len(indent) {
		return message
	}
	lines := strings.Split(message, "\n")
	for i, line := range lines {
		if ansi.StringWidth(line) > width {
			lines[i] = strings.Join(Wrap(line, width-len(indent)), "\n"+indent)
		}
	}
	return strings.Join(lines, "\n")
}

// Wrap breaks one line of text between words, into lines of at most width columns. It never breaks
// a word or a command in backquotes, such as `tidal roll resume`, because people copy those. A line
// is therefore too long if a single word or command is.
func Wrap(text string, width int) []string {
	wordWithLeadingSpaces := regexp.MustCompile(" *(`[^`]*`|[^ ])+")
	var lines []string
	line := ""
	for _, word := range wordWithLeadingSpaces.FindAllString(text, -1) {
		if line == "" || ansi.StringWidth(line+word) <= width {
			line += word
			continue
		}
		lines = append(lines, line)
		line = strings.TrimLeft(word, " ")
	}
	return append(lines, line)
}

// WriteUnfinishedLine writes text to stderr without a newline, so that the caller can erase it again.
// The text is cut to the terminal's width, because erasing would leave the start of a wrapped line.
func (a *App) WriteUnfinishedLine(text string) {
	text = escape.Controls(text)
	if a.stderrWidth > 0 {
		text = ansi.Truncate(text, a.stderrWidth-1, "…")
	}
	_, _ = a.Stderr.Write([]byte(text)) // A failed write to stderr cannot be reported.
}
