package api

import (
	"fmt"
	"strings"

	"tidal/node/rules/finding"
)

// toleranceFindings reports tables that refuse writes for lack of space, or would after one more failure.
func (s *Status) toleranceFindings() []Finding {
	if s.Window == nil || s.Window.Tolerance == nil {
		return nil
	}
	var out []Finding
	if n := s.Window.Tolerance.DiskFull; n > 0 {
		out = append(out, Finding{Kind: finding.DiskFull, Severe: true, Text: "full disks have stopped writes to " + nameTables(n, nil)})
	}
	if n := s.Window.Tolerance.AtRisk; n > 0 {
		out = append(out, Finding{Kind: finding.AtRisk, Text: "one more node failure stops writes to " + nameTables(n, nil)})
	}
	return out
}

// limitFindings reports the tables at their size limits. An operator has set those limits, so the cluster is not degraded.
func (s *Status) limitFindings() []Finding {
	if s.Window == nil || s.Window.Full == 0 {
		return nil
	}
	return []Finding{{Kind: finding.Limit, Planned: true, Text: "the size limit has stopped puts to " + nameTables(s.Window.Full, s.Window.FullTables)}}
}

// tableFindings returns a finding for each broken table state, with example tables.
func (s *Status) tableFindings() []Finding {
	if s.Window == nil {
		return nil
	}
	var out []Finding
	for _, x := range []struct {
		state  TableState
		kind   string
		severe bool
		one    string
		many   string
	}{
		{TableNoQuorum, finding.TableUnavailable, true, "has no quorum of live replicas", "have no quorum of live replicas"},
		{TableNoOwner, finding.TableUnavailable, true, "has no owner", "have no owner"},
		{TableUnsure, finding.TableUnavailable, true, "has a silent owner", "have silent owners"},
		{TableDegraded, finding.TableDegraded, false, "has a replica that is not live", "have replicas that are not live"},
		{TableClosed, finding.TableClosed, false, "is closed to clients until its import or restore has finished", "are closed to clients until their import or restore has finished"},
	} {
		n := s.Window.States[x.state]
		if n == 0 {
			continue
		}
		names := s.Window.Broken[x.state]
		text := nameTables(n, names) + " " + x.many
		if n == 1 {
			text = nameTables(n, names) + " " + x.one
		}
		if x.state == TableClosed {
			text += "; if that command has ended, run it again or drop the table"
		}
		out = append(out, Finding{Kind: x.kind, Severe: x.severe, Text: text, Tables: x.state})
	}
	return out
}

// nameTables names the tables whose names are known, and counts the others.
func nameTables(n int, names []string) string {
	text := strings.Join(names, ", ")
	more := n - len(names)
	switch {
	case n == 1 && more == 0:
		return "table " + text
	case n == 1:
		return "1 table"
	case len(names) == 0:
		return fmt.Sprintf("%d tables", n)
	case more > 0:
		return fmt.Sprintf("tables %s and %d more", text, more)
	}
	return "tables " + text
}

// placementFindings reports the tables whose replicas or owners are not where they should be.
func (o *Overview) placementFindings() []Finding {
	var out []Finding
	if o.Balance != nil {
		for _, why := range o.Balance.Blocked {
			out = append(out, advice(finding.MoveBlocked, "blocked: %s", why))
		}
	}
	if o.Status.Window == nil || o.Status.Window.Misplaced == nil {
		return out
	}

	misplaced := o.Status.Window.Misplaced
	if t := misplaced.OneReplica; t.Count > 0 {
		out = append(out, advice(finding.OneReplica, "the loss of one disk loses the tables that have one replica: %s", t.list()))
	}
	if t := misplaced.FarOwner; t.Count > 0 {
		out = append(out, advice(finding.FarOwner, "these tables are owned outside their preferred zones: %s", t.list()))
	}
	return out
}
