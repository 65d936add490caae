package console

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"regexp"
	"slices"
	"strings"

	"github.com/charmbracelet/x/ansi"
	"github.com/urfave/cli/v2"
	"golang.org/x/term"

	"tidal/node/kit/escape"
	"tidal/node/kit/fault"
	"tidal/node/kit/files"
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

// Confirm asks the user to type word, unless --yes is set. Any other input or a signal is an error.
func (a *App) Confirm(c *cli.Context, what, word string) error {
	if c.Bool("yes") {
		return nil
	}
	a.Notef("%s Type %s to go on:", what, word)
	line, err := a.readLine(c.Context)
	if err != nil {
		return err
	}
	if strings.TrimSpace(line) != word {
		return fault.WithHint(fault.WithCode(fault.Refused, errors.New("not confirmed: nothing was done")), "--yes skips the confirmation")
	}
	return nil
}

// readLine reads a line from stdin.
func (a *App) readLine(ctx context.Context) (string, error) {
	line, err := files.Interruptible(ctx, func() (string, error) { return bufio.NewReader(io.LimitReader(a.Stdin, 1<<10)).ReadString('\n') })
	switch {
	case ctx.Err() != nil:
		return "", fault.WithHint(fault.WithCode(fault.Interrupted, errors.New("interrupted before it was confirmed: nothing was done")), "--yes skips the confirmation")
	case err != nil && !errors.Is(err, io.EOF):
		return "", fmt.Errorf("read the confirmation: %w", err)
	}
	return line, nil
}

const (
	// columnGap is the number of spaces between two columns.
	columnGap = 2
	// sentenceWidth is the width at which a sentence in a cell is still easy to read. A longer
	// sentence continues on the next line instead of pushing other columns out of the table.
	sentenceWidth = 32
)

// tableColumn holds the cells of a column from top to bottom. The first one is the heading.
type tableColumn []string

// width returns the width that the column needs to show each cell on one line.
func (c tableColumn) width() int {
	widest := 0
	for _, cell := range c {
		widest = max(widest, ansi.StringWidth(cell))
	}
	return widest
}

// longestWord returns the width below which the column has to split a word.
func (c tableColumn) longestWord() int {
	words := strings.Fields(strings.Join(c, " "))
	return tableColumn(words).width()
}

// readableWidth returns the width that the column needs if its sentences take several lines.
func (c tableColumn) readableWidth() int {
	hasSentences := slices.ContainsFunc(c[1:], func(cell string) bool { return strings.Contains(cell, " ") })
	if hasSentences {
		return min(c.width(), sentenceWidth)
	}
	return c.width()
}

// isEmpty reports whether the column has only dashes below its heading.
func (c tableColumn) isEmpty() bool {
	return !slices.ContainsFunc(c[1:], func(cell string) bool { return cell != "" && cell != "-" })
}

// fitTable returns the text of a table whose lines have at most width columns. The first row holds
// the headings. It takes these steps, and each only as far as it is needed:
//
//  1. It leaves out the optional columns that are empty.
//  2. It leaves out the other optional columns, in the order in which they are listed.
//  3. It narrows columns, whose cells then continue on further lines.
func fitTable(rows [][]string, optional []string, width int) string {
	columns := leaveOutColumns(columnsOf(rows), optional, width)
	widths := widthsOf(columns, tableColumn.width)
	longestWords := widthsOf(columns, tableColumn.longestWord)
	for lineWidth(widths) > width && slices.Max(widths) > 1 {
		widths[columnToNarrow(widths, longestWords)]--
	}
	var text strings.Builder
	for row := range rows {
		writeFittedRow(&text, columns, widths, row)
	}
	return text.String()
}

// columnToNarrow returns the widest column that can lose a character without splitting a word, such
// as the name of a node. If there is none, it returns the widest column.
func columnToNarrow(widths, longestWords []int) int {
	candidates := slices.Clone(widths)
	for i := range candidates {
		if widths[i] <= longestWords[i] {
			candidates[i] = 0
		}
	}
	if slices.Max(candidates) == 0 {
		candidates = widths
	}
	return slices.Index(candidates, slices.Max(candidates))
}

// columnsOf turns rows into columns. A row may have fewer cells than there are headings.
func columnsOf(rows [][]string) []tableColumn {
	columns := make([]tableColumn, len(rows[0]))
	for i := range columns {
		columns[i] = make(tableColumn, len(rows))
		for row, cells := range rows {
			if i < len(cells) {
				columns[i][row] = cells[i]
			}
		}
	}
	return columns
}

func leaveOutColumns(columns []tableColumn, optional []string, width int) []tableColumn {
	fits := func() bool { return lineWidth(widthsOf(columns, tableColumn.readableWidth)) <= width }
	if fits() {
		return columns
	}
	columns = slices.DeleteFunc(columns, func(c tableColumn) bool { return slices.Contains(optional, c[0]) && c.isEmpty() })
	for _, heading := range optional {
		if fits() {
			break
		}
		columns = slices.DeleteFunc(columns, func(c tableColumn) bool { return c[0] == heading })
	}
	return columns
}

func widthsOf(columns []tableColumn, measure func(tableColumn) int) []int {
	widths := make([]int, len(columns))
	for i, column := range columns {
		widths[i] = measure(column)
	}
	return widths
}

// lineWidth returns the width of a table whose columns have these widths.
func lineWidth(widths []int) int {
	total := columnGap * (len(widths) - 1)
	for _, width := range widths {
		total += width
	}
	return total
}

// writeFittedRow writes one row, which takes as many lines as its longest cell.
func writeFittedRow(text *strings.Builder, columns []tableColumn, widths []int, row int) {
	linesByColumn := make([][]string, len(columns))
	height := 0
	for i, column := range columns {
		linesByColumn[i] = wrapCell(column[row], widths[i])
		height = max(height, len(linesByColumn[i]))
	}
	for lineNumber := range height {
		var line strings.Builder
		for i, lines := range linesByColumn {
			part := ""
			if lineNumber < len(lines) {
				part = lines[lineNumber]
			}
			padding := max(widths[i]-ansi.StringWidth(part), 0) + columnGap
			line.WriteString(part + strings.Repeat(" ", padding))
		}
		text.WriteString(strings.TrimRight(line.String(), " ") + "\n")
	}
}

// wrapCell breaks a cell between words, and within a word that is wider than the column.
func wrapCell(cell string, width int) []string {
	if ansi.StringWidth(cell) <= width {
		return []string{cell}
	}
	brokenBetweenWords := strings.Join(Wrap(cell, width), "\n")
	return strings.Split(ansi.Hardwrap(brokenBetweenWords, width, true), "\n")
}
