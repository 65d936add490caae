package main

import (
	"strings"
	"testing"
)

func TestTableJudgesTheMedianAgainstTheGoal(t *testing.T) {
	type rounds = map[string][]float64
	for _, c := range []struct {
		goal   goal
		values rounds
		want   string
	}{
		{atLeast(1.5).times(etcd), rounds{tidal: {1, 300, 900}, etcd: {200}}, "| 300 | 200 |  |  | 1.50 | at least 1.5 × etcd | reached |"},
		{atLeast(1).times(release), rounds{tidal: {8, 10}, release: {10}}, "| 9 |  | 10 |  | 0.90 | at least 1 × " + release + " | missed |"},
		{atMost(100), rounds{tidal: {100}}, "| 100 |  |  |  |  | at most 100 | reached |"},
		{atMost(100), rounds{tidal: {101}}, "| 101 |  |  |  |  | at most 100 | missed |"},
		{atMost(1).times(etcd), rounds{tidal: {1}}, "| 1 |  |  |  |  | at most 1 × etcd | not measured |"},
		{goal{}, rounds{tidal: {1.234}}, "| 1.23 |  |  |  |  |  |  |"},
	} {
		if got := (&results{{"figure", c.goal, c.values}}).table(); !strings.HasSuffix(got, "\n| figure "+c.want+"\n") {
			t.Errorf("the table does not end with %s:\n%s", c.want, got)
		}
	}
}
