package rafthost_test

import (
	"errors"
	"slices"
	"testing"
)

func TestConditionSeesAllEarlierProposals(t *testing.T) {
	f := newTestCluster(t, 1)
	lead := f.elect(1)
	errFailed := errors.New("the condition failed")
	var seen [][]string
	proposeIf := func(text string, result error) *reply {
		r := &reply{}
		id, data := command(text)
		lead.stepper.ProposeIf(1, id, data, func() error {
			seen = append(seen, lead.machines[1].texts())
			return result
		}, func(_ any, err error) { r.ended(err) })
		return r
	}
	lead.propose(1, "first")
	refused, accepted, last := proposeIf("refused", errFailed), proposeIf("accepted", nil), lead.propose(1, "last")
	f.settle()
	f.checkReply("a proposal whose condition fails", refused, errFailed)
	f.checkReply("a proposal whose condition holds", accepted, nil)
	f.checkReply("a later proposal", last, nil)
	if want := [][]string{{"first"}, {"first"}}; !slices.EqualFunc(seen, want, slices.Equal) {
		t.Errorf("the conditions saw %q, want %q", seen, want)
	}
	if got, want := lead.machines[1].texts(), []string{"first", "accepted", "last"}; !slices.Equal(got, want) {
		t.Errorf("applied %q, want %q", got, want)
	}
}
