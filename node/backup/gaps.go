package backup

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"tidal/node/kit/bytesize"
	"tidal/node/kit/fault"
	"tidal/node/kit/phrase"
	"tidal/node/kit/plural"
)

// settingsGap begins the reason of a Gap in the header. Such a gap has the name TableList, which earlier releases can read.
// A backup's file has no other sign of it than these words.
const settingsGap = "settings of the cluster: "

// GapError names the tables that a backup lacks.
type GapError struct {
	Err     error // ErrPartial or ErrNothingRead
	Missing []Gap
	// LacksGrant is set if Create has left out a table that the client may not read. A backup's file does not record that.
	LacksGrant bool
}

// Error has a line for each reason.
func (e *GapError) Error() string {
	return e.Err.Error() + "\nmissing: " + strings.Join(DescribeGaps(e.Missing), "\nmissing: ")
}

// Unwrap returns Err.
func (e *GapError) Unwrap() error { return e.Err }

// DescribeGaps returns a line for each reason, with the tables to which it applies.
func DescribeGaps(gaps []Gap) []string {
	var lines, reasons []string
	tables := map[string][]string{}
	for _, g := range gaps {
		if strings.HasPrefix(g.Reason, settingsGap) {
			lines = append(lines, g.Reason)
			continue
		}
		if g.Table == TableList {
			lines = append(lines, "the newest tables, if there are any: "+g.Reason)
			continue
		}
		if tables[g.Reason] == nil {
			reasons = append(reasons, g.Reason)
		}
		tables[g.Reason] = append(tables[g.Reason], g.Table)
	}
	for _, reason := range reasons {
		noun := "table "
		if len(tables[reason]) > 1 {
			noun = "tables "
		}
		lines = append(lines, noun+strings.Join(tables[reason], ", ")+": "+reason)
	}
	return lines
}

// Describe returns one line with the kind, the origin, the size and the checksum of a backup.
func (c *Contents) Describe() string {
	var rows int64
	for _, t := range c.Tables {
		rows += t.Rows + t.Deleted
	}
	kind := "full"
	unit := "row"
	base := ""
	if c.Base != "" {
		kind = "incremental"
		unit = "change"
		base = fmt.Sprintf(", needs base %.12s", c.Base)
	}
	switch {
	case len(c.Missing) > 0 && c.Base == "":
		kind = "partial"
	case len(c.Missing) > 0:
		kind = "partial " + kind
	}
	grants := ""
	if len(c.Access) > 0 {
		grants = ", grants of " + plural.Count(len(c.Access), "client")
	}
	return fmt.Sprintf("%s backup of cluster %s from %s: %s, %s%s, %s, checksum %.12s%s",
		kind, c.Cluster, c.Created.Format(time.RFC3339), plural.Count(len(c.Tables), "table"), plural.Count(rows, unit), grants, bytesize.Text(c.Size), c.SHA256, base)
}

// NoteLimits names the selected tables that a chain does not have at one moment of its last backup, except for the
// missing ones.
func NoteLimits(notes phrase.Notes, files Chain, selected Selection) {
	last := files[len(files)-1]
	var carried, scanned []Gap
	for _, t := range last.Tables {
		if t.Carried {
			carried = append(carried, Gap{Table: t.Name, Reason: "not read for " + last.Name + "; the rows are those of " + t.Time.Format("2006-01-02T15:04Z07:00")})
		}
		if t.Scanned {
			scanned = append(scanned, Gap{Table: t.Name, Reason: "read page by page when the backup was made"})
		}
	}
	NoteGaps(notes, "possibly stale", selected.Gaps(last.Stale))
	NoteGaps(notes, "from an earlier backup", selected.Gaps(carried))
	NoteGaps(notes, "not at one moment", selected.Gaps(scanned))
	NoteGaps(notes, "left out", selected.Gaps(files.LeftOut()))
}

// NoteGaps notes each reason for some gaps, behind a label.
func NoteGaps(notes phrase.Notes, label string, gaps []Gap) {
	for _, line := range DescribeGaps(gaps) {
		notes.Notef("%s: %s", label, line)
	}
}

// PartialError is the result of a command that has done its work with a partial backup.
func PartialError(file string, missing []Gap) error {
	err := fmt.Errorf("%s: %w", file, &GapError{Err: ErrPartial, Missing: missing})
	return fault.WithHint(fault.WithCode(fault.Degraded, err), "another backup may have these tables: `tidal backup restore FILE --table NAME` restores one")
}

// Selection is the tables that --table and --exclude select. The zero value selects all.
type Selection struct{ Only, Except []string }

// Has reports whether a table is selected.
func (s Selection) Has(table string) bool {
	return (len(s.Only) == 0 || slices.Contains(s.Only, table)) && !slices.Contains(s.Except, table)
}

// CheckExcluded refuses an excluded name that a backup does not know. If it is misspelt, the table would be restored.
func (s Selection) CheckExcluded(isKnown func(table string) bool) error {
	for _, name := range s.Except {
		if !isKnown(name) {
			return fault.WithHint(fmt.Errorf("nothing was written: the backup has no table %s to exclude", name), "--dry-run without --exclude lists its tables")
		}
	}
	return nil
}

// Gaps returns the gaps of the selected tables.
func (s Selection) Gaps(all []Gap) []Gap {
	return slices.DeleteFunc(slices.Clone(all), func(g Gap) bool { return !s.Has(g.Table) })
}
