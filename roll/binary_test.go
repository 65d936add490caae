package roll_test

import (
	"fmt"
	"strings"
	"testing"

	"tidal/roll"
)

// Each node that is silent or has no lease gets an error. The
// queries are concurrent: run with -race.
func TestBinaryQueryFailsForEachAbsentNode(t *testing.T) {
	v := &roll.View{}
	for i := range 100 {
		n := roll.Node{ID: fmt.Sprintf("n%02d", i)}
		if i%2 == 0 {
			n.Incarnation = n.ID + ".1" // it has a lease, and nobody knows where it is
		}
		v.Nodes = append(v.Nodes, n)
	}
	all, problems := (&roll.Tidal{}).Ask(t.Context(), v)
	if len(all) != 0 || len(problems) != len(v.Nodes) {
		t.Fatalf("%d answered, and %d have an error", len(all), len(problems))
	}
	for id, want := range map[string]string{"n00": "address of node n00 is not known", "n01": "it has no lease"} {
		if got := problems[id].Error(); !strings.Contains(got, want) {
			t.Errorf("%s: %s, want %s", id, got, want)
		}
	}
}
