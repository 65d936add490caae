package backup

import "strings"

// settingsGap begins the reason of a Gap in the header. Such a gap has the name TableList, which earlier releases can read.
const settingsGap = "settings of the cluster: "

// GapError names the tables that a backup lacks.
type GapError struct {
	Err     error // ErrPartial or ErrNothingRead
	Missing []Gap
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
