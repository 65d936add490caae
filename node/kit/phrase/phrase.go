package phrase

import (
	"fmt"
	"strconv"
	"strings"
	"time"
	"unicode/utf8"
)

// Notes takes the messages of an engine, which prints nothing itself. App implements it.
type Notes interface {
	Notef(format string, args ...any)
}

// Progress shows how many rows of a table a long step has done.
type Progress interface {
	// SetTotal tells the number of rows at which a table is done.
	SetTotal(table string, rows int64)
	Show(table string, rows int64)
	// End removes what is shown, and returns the time that the step has taken.
	End() time.Duration
}

// OrDash returns s, or "-" for an empty table cell.
func OrDash(s string) string {
	if s == "" {
		return "-"
	}
	return s
}

// Number formats n in decimal.
func Number(n uint64) string { return strconv.FormatUint(n, 10) }

// FirstFew joins the first maxListed entries, and counts the rest.
func FirstFew(list []string) string {
	more := ""
	if n := len(list) - maxListed; n > 0 {
		list = list[:maxListed]
		more = fmt.Sprintf("; and %d more", n)
	}
	return strings.Join(list, "; ") + more
}

// maxListed is the number of entries that FirstFew lists.
const maxListed = 10

// Clipped shortens a value for the table format.
func Clipped(text string) string {
	const most = 100
	if utf8.RuneCountInString(text) <= most {
		return text
	}
	return string([]rune(text)[:most]) + "…"
}

// TimeText returns a time in UTC, or "-" for the zero time.
func TimeText(t time.Time) string {
	if t.IsZero() {
		return "-"
	}
	return t.UTC().Format(time.RFC3339)
}

// shownNames limits the names that one message lists.
const shownNames = 5

// FirstNames joins the first few names of a list.
func FirstNames(list []string) string {
	if len(list) == 0 {
		return "none"
	}
	return FirstItems("", list, ", ")
}

// FirstItems joins the first few items of a list, each with the prefix before, and counts the others.
func FirstItems(before string, list []string, between string) string {
	more := ""
	if n := len(list) - shownNames; n > 0 {
		list = list[:shownNames]
		more = fmt.Sprintf(" and %d more", n)
	}
	return before + strings.Join(list, between+before) + more
}

// Heading returns the heading of a column for a person at a terminal. Callers pass the heading that a pipe gets, which
// never changes, because scripts find a column by it.
func Heading(inPipe string) string {
	switch inPipe {
	case "EPOCH":
		return "FENCING TOKEN"
	case "FRONTIER":
		return "COMMIT INDEX"
	case "INCARNATION":
		return "BOOT ID"
	case "LEVEL":
		return "RESULT"
	case "PLACE":
		return "PREFERRED LEADER"
	case "PORT SHUT":
		return "ACCEPT PAUSE"
	case "SPEAKS":
		return "SUPPORTS"
	}
	return inPipe
}
