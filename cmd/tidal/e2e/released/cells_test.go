package released_test

import (
	"fmt"
	"regexp"
	"slices"
	"strings"
	"testing"

	"tidal/cmd/tidal/e2e/harness/rig"
)

// The record of a release has the headings of its tables. This test checks their meaning: the previous release and this
// build describe one cluster, and each line must begin with the same cells.
func TestPrintedCellsEqualThoseOfTheRelease(t *testing.T) {
	release := rig.Foreign(t, "tidal-0.8.0")
	t.Parallel()
	c := rig.NewCluster(t, rig.Options{Direct: true, Zones: []string{"east", "west", "north"}})
	c.StartAll(t)
	administer(t, c,
		"tables create app --history 1h", "rows put app a/first 1", "rows put app a/second 22 --ttl 1h", "rows put app a/first 333",
		"tables limit app --size 1GiB", "access grant billing=writer --table app", "roll --only n1 --yes --settle 0s",
	)

	// 0.8.0 does not know that a table keeps its retention by default, and would show the column KEEP for that alone.
	administer(t, c, "tables history app --keep 2h")

	for _, line := range []string{
		"status", "node list", "cluster level", "cluster balance", "access list", "roll --dry-run", "roll show", "roll history",
		"tables list", "tables show app", "tables limit app", "leases list app",
		"rows list app", "rows show app a/first", "rows log app",
	} {
		wantSameCells(t, c, release, line)
	}
}

// wantSameCells repeats the command until both outputs agree, because a time may pass a second between the two calls.
func wantSameCells(t *testing.T, c *rig.Cluster, release, line string) {
	t.Helper()
	cellsOf := func(program string) [][]string {
		cmd := c.Command(t, c.AsAdminAt(c.Nodes[:1], strings.Fields(line)...)...)
		cmd.Path = program
		out, err := cmd.Output()
		if err != nil {
			t.Fatalf("%s %s: %v\n%s", program, line, err, out)
		}
		return splitCells(string(out))
	}

	rig.Eventually(t, rig.Patience, func() error {
		before := cellsOf(release)
		today := slices.DeleteFunc(cellsOf(rig.Binary(t)), isNewCheckOfARoll)
		if len(before) == 0 || !slices.EqualFunc(today, before, beginsWith) {
			return fmt.Errorf("tidal %s prints\n%q\nand %s\n%q", line, today, release, before)
		}
		return nil
	})
}

// isNewCheckOfARoll is true for a line of a plan that the previous release does not print.
func isNewCheckOfARoll(cells []string) bool { return cells[0] == "changes" }

// splitCells returns the lines that have several cells.
func splitCells(output string) (rows [][]string) {
	gap := regexp.MustCompile(`  +|\t`)
	for line := range strings.Lines(output) {
		if cells := gap.Split(strings.TrimSpace(line), -1); len(cells) > 1 {
			rows = append(rows, cells)
		}
	}
	return rows
}

func beginsWith(cells, first []string) bool {
	return len(cells) >= len(first) && slices.Equal(cells[:len(first)], first)
}
