package backup

import (
	"fmt"
	"time"

	"tidal/node/backup"
	"tidal/node/kit/bytesize"
	"tidal/node/kit/fault"
	"tidal/node/kit/plural"
)

func describeBackup(c *backup.Contents) string {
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

// verdictOn returns what `backup verify` calls a backup whose checksum is right.
func verdictOn(c *backup.Contents) string {
	switch {
	case len(c.Tables) == 0:
		return "undamaged, but without any table"
	case len(c.Missing) > 0:
		return "undamaged"
	}
	return "ok"
}

// noteLimits names the selected tables that a chain does not have at one moment of its last backup, except for the
// missing ones.
func (a *app) noteLimits(files backup.Chain, selected selection) {
	last := files[len(files)-1]
	var carried, scanned []backup.Gap
	for _, t := range last.Tables {
		if t.Carried {
			carried = append(carried, backup.Gap{Table: t.Name, Reason: "not read for " + last.Name + "; the rows are those of " + t.Time.Format("2006-01-02T15:04Z07:00")})
		}
		if t.Scanned {
			scanned = append(scanned, backup.Gap{Table: t.Name, Reason: "read page by page when the backup was made"})
		}
	}
	a.noteGaps("possibly stale", selected.gaps(last.Stale))
	a.noteGaps("from an earlier backup", selected.gaps(carried))
	a.noteGaps("not at one moment", selected.gaps(scanned))
	a.noteGaps("left out", selected.gaps(files.LeftOut()))
}

func (a *app) noteGaps(label string, gaps []backup.Gap) {
	for _, line := range backup.DescribeGaps(gaps) {
		a.Notef("%s: %s", label, line)
	}
}

// partialError is the result of a command that has done its work with a partial backup.
func partialError(file string, missing []backup.Gap) error {
	err := fmt.Errorf("%s: %w", file, &backup.GapError{Err: backup.ErrPartial, Missing: missing})
	return fault.WithHint(fault.WithCode(fault.Degraded, err), "another backup may have these tables: `tidal backup restore FILE --table NAME` restores one")
}
