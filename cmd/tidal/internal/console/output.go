package console

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"regexp"
	"slices"
	"strings"
	"unicode/utf8"

	"github.com/urfave/cli/v2"

	"tidal/node/api"
	"tidal/node/kit/escape"
	"tidal/node/kit/fault"
	"tidal/node/kit/phrase"
	"tidal/roll/contexts"
)

// The output formats.
const (
	FormatTable = "table"
	FormatWide  = "wide"   // a table with all columns and whole values
	FormatLines = "ndjson" // the input of `rows load`
	FormatJSON  = "json"
)

// OutputFlag returns -o, for a command that prints a table or JSON.
func OutputFlag() cli.Flag { return FormatFlag(FormatTable, FormatJSON) }

// FormatFlag returns -o for the given formats, of which the first is the default. The flag
// refuses other values before the command runs.
func FormatFlag(formats ...string) cli.Flag {
	last := len(formats) - 1
	list := strings.Join(formats[:last], ", ") + " or " + formats[last]
	return &cli.StringFlag{
		Name: "output", Aliases: []string{"o"}, Usage: "`FORMAT` of the output: " + list, Value: formats[0],
		Action: func(c *cli.Context, format string) error {
			if !slices.Contains(formats, format) {
				return fault.WithHint(fault.Usagef("%s: unknown format %q for --output", c.Command.HelpName, format), "use "+list)
			}
			return nil
		},
	}
}

// Format returns the value of -o.
func Format(c *cli.Context) string { return c.String("output") }

// WriteJSON writes v to stdout, indented.
func (a *App) WriteJSON(v any) error {
	var text strings.Builder
	e := json.NewEncoder(&text)
	e.SetIndent("", "  ")
	e.SetEscapeHTML(false)
	if err := e.Encode(v); err != nil {
		return err
	}
	_, err := io.WriteString(a.Stdout, escape.JSON(text.String()))
	return err
}

// WriteTable writes aligned columns to stdout. It escapes control characters, since cells may
// hold text from other users. A terminal gets the headings of phrase.Heading.
//
// After FitToTerminal, a table that is too wide leaves out the columns whose headings are listed in
// optional. List the least important column first.
func (a *App) WriteTable(headings []string, rows [][]string, optional ...string) error {
	firstRow := headings
	if a.PrintsToTerminal {
		firstRow = headingsForPerson(headings)
		optional = headingsForPerson(optional)
	}

	return a.WriteRows(append([][]string{firstRow}, rows...), optional...)
}

// WriteRows is WriteTable for a further part of a table, whose first row is no heading. It needs at least one row.
func (a *App) WriteRows(rows [][]string, optional ...string) error {
	cleanRows := make([][]string, len(rows))
	for i, row := range rows {
		cleanRows[i] = escapeCells(row)
	}

	var text string
	if a.stdoutWidth > 0 {
		text = fitTable(cleanRows, optional, a.stdoutWidth)
	} else {
		text = alignTable(cleanRows)
	}
	_, err := io.WriteString(a.Stdout, text)
	return err
}

// escapeCells returns the cells without control characters. It copies the row only if one of them changes.
func escapeCells(row []string) []string {
	if !slices.ContainsFunc(row, func(cell string) bool { return escape.Controls(cell) != cell }) {
		return row
	}
	escaped := make([]string, len(row))
	for i, cell := range row {
		escaped[i] = escape.Controls(cell)
	}
	return escaped
}

// widestAlignedCell is the number of characters above which a cell does not widen its column. Otherwise one value of a
// megabyte would add a megabyte of spaces to every other row.
const widestAlignedCell = 256

// alignTable pads each cell but a row's last to the width of its column. Package tabwriter does the same, but takes a
// third of the time of a long list for it.
func alignTable(rows [][]string) string {
	var widths []int
	unalignedBytes := 0
	for _, row := range rows {
		for i, cell := range row {
			if i == len(row)-1 {
				unalignedBytes += len(cell)
				break
			}
			if i == len(widths) {
				widths = append(widths, 0)
			}

			width := utf8.RuneCountInString(cell)
			if width > widestAlignedCell {
				unalignedBytes += len(cell)
				continue
			}
			widths[i] = max(widths[i], width)
		}
	}

	var text strings.Builder
	text.Grow(unalignedBytes + len(rows)*(lineWidth(widths)+columnGap+1))
	for _, row := range rows {
		for i, cell := range row {
			text.WriteString(cell)
			if i < len(row)-1 {
				padding := max(widths[i]-utf8.RuneCountInString(cell), 0)
				text.WriteString(strings.Repeat(" ", padding+columnGap))
			}
		}
		text.WriteByte('\n')
	}
	return text.String()
}

func headingsForPerson(inPipe []string) []string {
	translated := make([]string, len(inPipe))
	for i, heading := range inPipe {
		translated[i] = phrase.Heading(heading)
	}
	return translated
}

// WriteTextf writes sentences to stdout. Like a table, they are escaped and fitted to the terminal.
func (a *App) WriteTextf(format string, args ...any) error {
	text := escape.Lines(fmt.Sprintf(format, args...))
	_, err := io.WriteString(a.Stdout, wrapMessage(text, a.stdoutWidth))
	return err
}

// Notef prints a message to stderr. Write errors are ignored, since they cannot be reported.
func (a *App) Notef(format string, args ...any) {
	message := fmt.Sprintf(format, args...)
	_, _ = fmt.Fprintln(a.Stderr, wrapMessage(a.cleanMessage(a.completeNote(message)), a.stderrWidth))
}

// cleanMessage escapes control characters, and hides the passwords in URLs. A message may have lines of its own, but an
// argument that it repeats may not add one, which would pass for tidal's.
func (a *App) cleanMessage(message string) string {
	for _, argument := range a.Arguments {
		if _, value, hasValue := strings.Cut(argument, "="); hasValue && strings.HasPrefix(argument, "-") {
			argument = value
		}

		// Line feeds alone would match those of the message.
		if strings.Contains(argument, "\n") && strings.Trim(argument, "\n") != "" {
			message = strings.ReplaceAll(message, argument, escape.Controls(argument))
		}
	}

	// A recipe's ${NAME} stays, because it is the name of a secret and not its value.
	passwordInURL := regexp.MustCompile(`(://[^/\s:@]*:)[^/\s$][^/\s]*@`)
	return escape.Lines(passwordInURL.ReplaceAllString(message, "${1}…@"))
}

// Completer adds to the commands in a text what they need to reach the cluster of the command line.
type Completer interface {
	// CompleteNote changes only commands in backquotes, because a note may also repeat a command that the user has typed.
	CompleteNote(note string) string
	// CompleteAdvice changes every command. It is for hints and findings, whose commands are all tidal's own advice.
	CompleteAdvice(advice string) string
}

func (a *App) completeNote(note string) string {
	if a.Completer == nil {
		return note
	}
	return a.Completer.CompleteNote(note)
}

// CompleteAdvice returns a hint or a finding whose commands reach the cluster of the command line.
func (a *App) CompleteAdvice(advice string) string {
	if a.Completer == nil {
		return advice
	}
	return a.Completer.CompleteAdvice(advice)
}

// ErrReported marks an error that a child process has already printed.
var ErrReported = errors.New("reported already")

// ReportError prints err and its hint to stderr.
func (a *App) ReportError(err error) {
	text := strings.TrimPrefix(err.Error(), "tidal ")
	text = strings.ReplaceAll(text, "tls: tls: ", "tls: ") //nolint:dupword // of client.ErrTLS, and of crypto/tls
	if e, ok := errors.AsType[*api.Error](err); ok && e.Hint != "" {
		// The hint has a line of its own.
		bare := *e
		bare.Hint = ""
		text = replaceLast(text, e.Error(), bare.Error())
	}
	if fault.CodeOf(err) == fault.Interrupted {
		text = strings.ReplaceAll(text, context.Canceled.Error(), "interrupted")
	}
	// A misplaced token ends up in the message about that argument.
	text = shorten(regexp.MustCompile(`tidal1_[\w-]+`).ReplaceAllString(text, "tidal1_…"))
	text = wrapMessage("tidal: "+a.cleanMessage(a.completeNote(text)), TerminalWidth(a.Stderr))
	// A hint often ends in a command, which could not be pasted if it had a line break.
	if hint := contexts.HintOf(err); hint != "" {
		text += "\nhint: " + a.cleanMessage(shorten(hint))
	}
	// A failed write to stderr cannot be reported.
	_, _ = fmt.Fprintln(a.Stderr, text)
}

// shorten takes the middle out of a message that quotes too much input.
func shorten(text string) string {
	const half = 8 << 10
	if len(text) <= 2*half {
		return text
	}
	return strings.ToValidUTF8(text[:half]+" … "+text[len(text)-half:], "")
}

// replaceLast replaces the last occurrence of old in s.
func replaceLast(s, old, with string) string {
	i := strings.LastIndex(s, old)
	if i < 0 {
		return s
	}
	return s[:i] + with + s[i+len(old):]
}
