package main

import (
	"context"
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strings"
	"testing"

	"tidal/node/api"
	"tidal/tui"
)

// brokenColumns reports the tables of the previous release whose columns have moved. A line of columns.txt is one form
// of a printed table: the package that prints it, and its headings. A heading that ends in ? appears only if a row needs it.
func brokenColumns(t *testing.T) (reports []string) {
	t.Helper()
	today := slices.Concat(tablesInSource(t), tablesOfTop(t))
	slices.Sort(today)

	recorded := recordOfPreviousRelease(t, "columns.txt", strings.Join(today, "\n")+"\n")
	for _, line := range lostTables(strings.Split(strings.TrimSpace(recorded), "\n"), today) {
		reports = append(reports, "table "+line+" is gone (scripts read the wrong column; add new ones at the end)")
	}
	return reports
}

func columnsLine(printer string, headings []string) string {
	return fmt.Sprintf("%s: %s", printer, strings.Join(headings, ", "))
}

// lostTables returns the released tables with which no current one begins. A current table stands for only one of them,
// so the longest choose first.
func lostTables(was, today []string) (lost []string) {
	free := slices.Clone(today)
	longestFirst := func(a, b string) int { return len(b) - len(a) }
	for _, line := range slices.SortedStableFunc(slices.Values(was), longestFirst) {
		i := slices.IndexFunc(free, func(current string) bool { return strings.HasPrefix(current+",", line+",") })
		if i < 0 {
			lost = append(lost, line)
			continue
		}
		free = slices.Delete(free, i, i+1)
	}
	return lost
}

func TestOnlyAppendedColumnsAreCompatible(t *testing.T) {
	const released, longer = "rows: KEY, VALUE", "rows: KEY, VALUE, SOURCE"
	for current, compatible := range map[string]bool{
		released:                 true,
		"rows: KEY, VALUE, NEW":  true,
		"rows: KEY, VALUE, NEW?": true,
		"rows: KEY":              false,
		"rows: KEY, VALUES":      false,
		"rows: KEY, VALUE?":      false,
		"rows: VALUE, KEY":       false,
		"rows: KEY, NEW, VALUE":  false,
		"rows: KEY, NEW?, VALUE": false,
		"other: KEY, VALUE":      false,
	} {
		lost := lostTables([]string{released, longer}, []string{longer, current})
		if (len(lost) == 0) != compatible {
			t.Errorf("%q became %q: lost are %q", released, current, lost)
		}
	}
}

// oneTable is a cluster with one table and no members.
type oneTable struct {
	tui.Source

	table api.Table
}

func (*oneTable) Endpoints() []string { return []string{"node"} }

func (s *oneTable) Window(context.Context, string, api.TableQuery) (api.Status, error) {
	return api.Status{Tables: []api.Table{s.table}}, nil
}

func (*oneTable) Brief(context.Context, string) (api.LocalStatus, error) {
	return api.LocalStatus{}, errors.New("no member")
}

// tablesOfTop returns the tables that top prints into a pipe, with and without a history table. It selects them from the
// columns of its screen, so they are read from its output.
func tablesOfTop(t *testing.T) (lines []string) {
	t.Helper()
	gap := regexp.MustCompile(`  +`)
	for _, activity := range []*api.TableActivity{nil, {}} {
		report, err := tui.Once(t.Context(), &oneTable{table: api.Table{Name: "t", Activity: activity}}, tui.Options{})
		if err != nil {
			t.Fatal(err)
		}
		var out strings.Builder
		if err = report.Write(&out); err != nil {
			t.Fatal(err)
		}
		for _, table := range strings.Split(out.String(), "\n\n")[1:] {
			first, _, _ := strings.Cut(table, "\n")
			lines = append(lines, columnsLine("top", gap.Split(first, -1)))
		}
	}
	slices.Sort(lines)
	return slices.Compact(lines)
}
