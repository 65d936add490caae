package backup

import (
	"fmt"
	"slices"

	"tidal/node/kit/fault"
)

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
