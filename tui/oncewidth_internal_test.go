package tui

import (
	"regexp"
	"strings"
	"testing"
)

func TestSnapshotKeepsLeaseAndLagWithinEightyColumns(t *testing.T) {
	picture := healthyCluster().p
	report := Report{Status: *picture.Status, picture: picture}
	var text strings.Builder
	if err := report.WriteWithin(&text, 80); err != nil {
		t.Fatal(err)
	}
	_, tables, _ := strings.Cut(text.String(), "\n\n")
	if !regexp.MustCompile(`^NODE +STATE +LEASE .* LAG\n`).MatchString(tables) {
		t.Errorf("the lease or the lag is missing:\n%s", tables)
	}
	for line := range strings.SplitSeq(tables, "\n") {
		if width(line) > 80 {
			t.Errorf("this line would wrap: %s", line)
		}
	}
}
