package balance_test

import (
	"slices"
	"testing"
	"time"

	"tidal/node/api"
	"tidal/node/internal/format/wire"
	"tidal/node/internal/placement/balance"
	"tidal/node/internal/sys/pace"
)

// ownInTurns lets the tables be owned by their first, second and third voter in turns. Leaving nodes own none.
func (c *cluster) ownInTurns() {
	c.OwnerOf = func(name string) string {
		table, _ := c.View.TableNamed(name)

		var candidates []string
		for _, replica := range table.Replicas {
			if member, _ := c.View.Member(replica.Node); replica.Voter && !member.Leaving {
				candidates = append(candidates, replica.Node)
			}
		}

		return candidates[int(table.ID)%len(candidates)]
	}
}

// countRounds balances with copies that all take one round. It fails if a copy would wait at either of its ends.
func (c *cluster) countRounds() (rounds int) {
	c.t.Helper()

	for c.decide() {
		var ends []string
		for _, move := range balance.Report(&c.Input).Moves {
			for _, receiver := range move.To {
				ends = append(ends, "from "+c.OwnerOf(move.Table), "to "+receiver)
			}
		}

		slices.Sort(ends)
		if len(slices.Compact(slices.Clone(ends))) != len(ends) {
			c.t.Errorf("copies wait for each other: %q", ends)
		}
		if len(ends) > 0 {
			rounds++
		}

		c.finish(func() bool { return true })
	}

	return rounds
}

func TestNoLargeCopyWaitsForItsSenderOrItsReceiver(t *testing.T) {
	c := grown(t, 10, gigabyte, "d", "e")
	c.ownInTurns()

	growing := c.countRounds()
	if err := c.remove("d", "e"); err != nil {
		t.Fatal(err)
	}
	shrinking := c.countRounds()

	// Two nodes receive twelve copies in six rounds. Three nodes need four rounds at best.
	if growing != 6 || shrinking > 6 || c.copies != 24 {
		t.Errorf("%d copies take %d rounds to grow and %d to shrink, want 24 copies and six rounds at most", c.copies, growing, shrinking)
	}
	c.expect("a10* b10* c10*")
}

func TestTableKeepsItsZonesWhileItsReplicasLeaveOneByOne(t *testing.T) {
	c := newCluster(t, "a/1", "b/3", "c/2", "d/2", "e/3")
	c.create(1, "ade", gigabyte)
	if err := c.remove("d", "e"); err != nil {
		t.Fatal(err)
	}

	c.decide()
	if from, to := c.View.Tables[0].Route(); !slices.Equal(from, []string{"d"}) || !slices.Equal(to, []string{"c"}) {
		t.Errorf("the first move is from %q to %q, want one within zone 2", from, to)
	}
}

func TestRepairDoesNotWaitForACopyThatEvensOutTheLoad(t *testing.T) {
	c := newCluster(t, "a", "b", "c", "d", "e")
	c.create(4, "abc", 2*gigabyte)
	c.create(1, "abe", gigabyte)
	c.OwnerOf = func(string) string { return "a" }
	c.decide()

	c.down("e", time.Hour)
	c.decide()

	var reasons []wire.Reason
	for _, table := range c.View.Tables {
		if table.Moving() {
			reasons = append(reasons, table.Reason)
		}
	}
	if !slices.Equal(reasons, []wire.Reason{wire.ReasonLoad, wire.ReasonRepair}) {
		t.Errorf("the moves have the reasons %v, want one for the load and one repair", reasons)
	}
}

func TestPriorityOfACopyFollowsItsReason(t *testing.T) {
	reasons := map[wire.Reason]pace.Priority{
		wire.ReasonLoad: pace.Optional, wire.ReasonZones: pace.Optional, wire.ReasonRemoval: pace.Unhurried,
		wire.ReasonOperator: pace.Planned, wire.ReasonCount: pace.Planned,
		wire.ReasonRepair: pace.Urgent,
	}

	for reason, want := range reasons {
		c := grown(t, 1, gigabyte, "d")
		id := c.View.Tables[0].ID
		c.must(wire.MetaCommand{
			Kind: wire.MetaPlaceReplicas, Placements: []wire.Placement{{Table: id, Wanted: 3, Nodes: []string{"a", "b", "d"}, Reason: reason}},
		})
		voter, _ := c.View.Tables[0].Replica("b")
		arriving, _ := c.View.Tables[0].Replica("d")

		expect := func(what string, table api.TableID, replica uint64, want pace.Priority) {
			if got := balance.PriorityOfCopy(c.View, table, replica); got != want {
				t.Errorf("reason %v: %s has the priority %d, want %d", reason, what, got, want)
			}
		}

		expect("the new replica", id, arriving.ID, want)
		expect("a voter that is behind", id, voter.ID, pace.Urgent)
		expect("the metadata", api.MetaGroup, voter.ID, pace.Urgent)

		if balance.IsWithdrawn(c.View, id, arriving.ID) || !balance.IsWithdrawn(c.View, id, arriving.ID+1) {
			t.Errorf("reason %v: want only a replica that the table does not list to count as withdrawn", reason)
		}

		c.down("c", time.Second)
		expect("the new replica of a table that lacks a voter", id, arriving.ID, pace.Urgent)
	}
}

// The node is up again with an empty disk, so only the mark of the loss shows that the table lacks a copy.
func TestCopyIsUrgentIfAVoterHasLostItsDisk(t *testing.T) {
	c := grown(t, 1, gigabyte, "d")
	id := c.View.Tables[0].ID
	c.must(wire.MetaCommand{
		Kind:       wire.MetaPlaceReplicas,
		Placements: []wire.Placement{{Table: id, Wanted: 3, Nodes: []string{"a", "b", "d"}, Reason: wire.ReasonOperator}},
	})
	arriving, _ := c.View.Tables[0].Replica("d")

	for i := range c.View.Members {
		if c.View.Members[i].Node == "c" {
			c.View.Members[i].Replica = arriving.ID
		}
	}

	if got := balance.PriorityOfCopy(c.View, id, arriving.ID); got != pace.Urgent {
		t.Errorf("the copy has the priority %d, want it to be urgent", got)
	}
}
