package api

import (
	"fmt"
	"slices"
	"strings"
)

// Misplaced counts the tables that work, but whose placement is a finding.
type Misplaced struct {
	OneReplica TableCount `json:"one_replica"` // tables with one complete copy, as all have after a recovery
	FarOwner   TableCount `json:"far_owner"`   // tables whose owner is in none of their preferred zones
}

// TableCount is a number of tables, with the names of the first few.
type TableCount struct {
	Count int      `json:"count"`
	Names []string `json:"names,omitempty"`
}

// Add counts a table, and keeps up to NamedTables names.
func (c *TableCount) Add(name string) {
	c.Count++
	if len(c.Names) < NamedTables {
		c.Names = append(c.Names, name)
	}
}

func (c *TableCount) list() string {
	text := strings.Join(c.Names, ", ")
	if more := c.Count - len(c.Names); more > 0 {
		text += fmt.Sprintf(" and %d more", more)
	}
	return text
}

// Excludes reports whether the list prefers some zones, and the given zone is not among them.
func (z Zones) Excludes(zone string) bool { return z != "" && !slices.Contains(z.List(), zone) }
