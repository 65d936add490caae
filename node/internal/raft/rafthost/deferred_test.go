package rafthost_test

import (
	"strconv"
	"testing"

	"tidal/node/internal/format/raftwire"
)

func TestProposalsWaitForEarlierEntriesUntilTheDeferralEnds(t *testing.T) {
	f, lead, follower := newDeferring(t)
	entries := 0
	f.drop = func(from, to string, m raftwire.RaftMessage) bool {
		if to == follower.id {
			entries += len(m.GetEntries())
		}
		return from != lead.id
	}
	lead.propose(1, "first")
	f.settle()
	lead.propose(1, "second")
	f.settle()
	if entries != 1 {
		t.Errorf("%d entries were sent before the first was committed", entries)
	}
	lead.stepper.RunDeferred()
	f.settle()
	if entries != 2 {
		t.Errorf("%d entries were sent after the deferral", entries)
	}
}

// proposeAtOnce makes a proposal for each of so many writers, settles, and returns the last reply.
func (n *node) proposeAtOnce(prefix string, writers int) (last *reply) {
	for i := range writers {
		last = n.propose(1, prefix+strconv.Itoa(i))
	}
	return n.f.settled(last)
}

func TestManyWritersShareAnAppend(t *testing.T) {
	f, lead, _ := newDeferring(t)
	f.checkReply("the first round", lead.proposeAtOnce("first", 40), nil)
	early := lead.proposeAtOnce("early", 20)
	if early.times != 0 {
		t.Error("half of the writers got an append of their own")
	}
	lead.proposeAtOnce("late", 4)
	f.checkReply("a write of the fuller append", early, nil)
}

func TestFewWritersDoNotWaitForEachOther(t *testing.T) {
	f, lead, _ := newDeferring(t)
	f.checkReply("the first round", lead.proposeAtOnce("first", 23), nil)
	f.checkReply("the next write", lead.proposeAtOnce("next", 1), nil)
}

func TestLoneWriterAfterABurstWaitsForOneDeferralOnly(t *testing.T) {
	f, lead, _ := newDeferring(t)
	f.checkReply("the burst", lead.proposeAtOnce("burst", 100), nil)
	first := lead.proposeAtOnce("first", 1)
	lead.stepper.RunDeferred()
	f.checkReply("the first write", f.settled(first), nil)
	f.checkReply("the second write", lead.proposeAtOnce("second", 1), nil)
}

func TestFewWritersStopWaitingSoonAfterABurst(t *testing.T) {
	f, lead, _ := newDeferring(t)
	f.checkReply("the burst", lead.proposeAtOnce("burst", 100), nil)
	for round := range 50 {
		last := lead.proposeAtOnce("round"+strconv.Itoa(round)+"-", 13)
		lead.stepper.RunDeferred()
		f.checkReply("a write after the burst", f.settled(last), nil)
	}
	f.checkReply("a write without a deferral", lead.proposeAtOnce("last", 13), nil)
}
