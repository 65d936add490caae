package roll_test

import (
	"errors"
	"strings"
	"testing"
	"testing/synctest"

	"tidal/node/api"
	"tidal/roll/plans"
)

// TestProgressIsRecorded: a wait reaches the journal with the figures so far, under the state that
// the node has. A journal that refuses these records does not stop the roll.
func TestProgressIsRecorded(t *testing.T) {
	for _, refusal := range []error{nil, errors.New("busy")} {
		synctest.Test(t, func(t *testing.T) {
			s := newFakeCluster()
			var last api.RollProgress
			s.notes = func(a api.RollAction, c api.RollChange) error {
				p := (&api.RollNode{Data: c.Data}).Progress()
				if a != api.RollNote || p == nil || p.Waiting == "" {
					return nil
				}
				last = *p
				if s.last() != c.Node+" "+c.State {
					t.Errorf("a wait changes %q to %s", s.last(), c.State)
				}
				s.counts["a"] = api.RequestCounts{Answered: 70, Refused: map[api.Code]uint64{api.CodeNoOwner: 2}}
				return refusal
			}
			if _, err := s.run(t, plans.Options{Only: []string{"b", "c"}, MaxRefusals: 5}, nil); err != nil {
				t.Fatal(err)
			}
			if !strings.Contains(last.Waiting, "to stay ready") || last.Requests != 70 || last.Refused != 2 {
				t.Errorf("the last record is %+v", last)
			}
		})
	}
}
