package cluster_test

import (
	"context"
	"slices"
	"strings"
	"testing"
	"time"

	"tidal/node/api"
	"tidal/node/internal/format/wire"
)

// goes kills a node and waits until its lease has run out.
func (b *harness) goes(id string) {
	b.Helper()
	b.nodes[id].kill()
	b.within(20*time.Second, "the lease of "+id+" runs out", func() bool { return !b.at(b.metaLeader()).holds(id) })
}

// moved moves a replica of t0 while the owner cannot report it to the metadata leader. It returns the owner.
func (b *harness) moved(from, to string) (owner string) {
	b.Helper()
	lead := b.metaLeader()
	tab, err := b.at(lead).admin.Table(b.Context(), "t0")
	b.check(err)
	id, _ := b.at(from).holdsReplica("t0")
	b.block(func(from, _ string, m wire.Method) bool { return from == tab.Owner && m == wire.MethodPropose })
	_, err = b.at(lead).admin.MoveReplica(b.Context(), "t0", from, to)
	b.check(err)
	b.within(20*time.Second, "a voter on "+to+" in place of one on "+from, func() bool {
		p, err := b.at(tab.Owner).host.Progress(b.Context(), uint64(tab.ID))
		b.check(err)
		return p.Conf.Settled && !slices.Contains(p.Conf.Voters, id)
	})
	return tab.Owner
}

// apart separates the owner of t0 from the metadata leader. It returns the leader and the holders:
// first the owner, then the leader if it holds a replica.
func (b *harness) apart() (lead string, holders []string) {
	b.Helper()
	lead = b.metaLeader()
	tab, err := b.at(lead).admin.Table(b.Context(), "t0")
	b.check(err)
	if tab.Owner == lead {
		tab, err = b.at(lead).admin.HandTable(b.Context(), "t0", api.HandOver{}, api.Principal{Name: "ann", Role: api.RoleAdmin})
		b.check(err)
	}
	for _, r := range tab.Replicas {
		holders = append(holders, r.Node)
	}
	rank := map[string]int{tab.Owner: -2, lead: -1}
	slices.SortStableFunc(holders, func(x, y string) int { return rank[x] - rank[y] })
	return lead, holders
}

// This test replaces two disks before the metadata knows that a replica has moved to
// the first. The metadata shows a remaining majority, but the group would have only one voter.
func TestReplaceCountsActualVoters(t *testing.T) {
	inBubble(t, func(b *harness) {
		b.up()
		b.create(1)
		b.put("t0", "row")
		b.joiner("d", "http://a").start()
		b.leased("d")
		lead, holders := b.apart()
		owner, third := b.moved(lead, "d"), holders[2]
		b.goes("d")
		b.check(b.at(lead).admin.ReplaceNode(b.Context(), "d"))
		b.goes(third)
		err := b.at(lead).admin.ReplaceNode(b.Context(), third)
		if err == nil || !strings.Contains(err.Error(), "table t0 needs 2 of its 3 voters") || !strings.Contains(err.Error(), "it would have 1 ("+owner+")") {
			t.Errorf("the disk of %s is given up, and the table with it: %v", third, err)
		}
		b.check(b.at(lead).admin.ReplaceNode(b.Context(), "d")) // it is done, and may be asked for again
		b.block(nil)
		b.start(third)
		b.put("t0", "another")
	})
}

// This test replaces a disk during a move. The owner reports the voters; without an
// owner the request is refused.
func TestReplaceAsksTheOwnerForVotersDuringMove(t *testing.T) {
	inBubbleOf(t, []string{"a", "b", "c", "d", "e"}, func(b *harness) {
		b.up()
		_, _, err := b.at("a").admin.CreateTable(b.Context(), "t0", api.TableSettings{Replicas: 3})
		b.check(err)
		b.put("t0", "row")
		lead, holders := b.apart()
		free := slices.DeleteFunc(slices.Clone(b.ids), func(id string) bool { return id == lead || slices.Contains(holders, id) })
		b.moved(holders[1], free[0])
		b.goes(holders[2])
		b.goes(free[0])
		why := b.at(lead).admin.ReplaceNode(b.Context(), holders[2])
		if e := api.AsError(why); e.Code != api.CodeConflict || !strings.Contains(e.Hint, "start the nodes that hold its replicas") ||
			!strings.Contains(e.Message, "no owner of the table reports its voters; node "+free[0]+" does not answer") {
			t.Errorf("without an owner: %v", why)
		}
		b.start(free[0])
		b.put("t0", "another")
		b.check(b.at(lead).admin.ReplaceNode(b.Context(), holders[2]))
	})
}

// TestRepeatedReplaceSparesTheNewDisk: the node is admitted with its new disk between two copies of the command.
func TestRepeatedReplaceSparesTheNewDisk(t *testing.T) {
	// wiped returns the leader, another node, and a node with an empty disk that can be admitted, but gets no lease.
	wiped := func(b *harness) (lead, entry string, lost *node) {
		b.up()
		lead = b.metaLeader()
		entry, lost = b.others(lead)[0], b.nodes[b.others(lead)[1]]
		b.goes(lost.id)
		b.block(func(from, _ string, m wire.Method) bool { return from == lost.id && m == wire.MethodRenew })
		lost.wipe()
		lost.start()
		return lead, entry, lost
	}
	// admitted waits until the metadata has the node's current disk.
	admitted := func(b *harness, lead string, n *node) {
		b.within(10*time.Second, "the new disk is admitted", func() bool {
			m, _ := b.at(lead).cluster.View().Member(n.id)
			return m.Disk == api.DiskID{n.id[0], n.wiped}
		})
	}
	t.Run("the first answer is lost", func(t *testing.T) {
		inBubble(t, func(b *harness) {
			lead, entry, lost := wiped(b)
			b.lose(func(from string, m wire.Method) bool { return from == entry && m == wire.MethodPropose })
			done := make(chan error, 1)
			go func() { done <- b.at(entry).admin.ReplaceNode(b.Context(), lost.id) }()
			admitted(b, lead, lost)
			b.lose(nil)
			b.never(3*time.Second, "the new disk is retired", func() bool {
				return b.at(lead).cluster.View().Dead(api.DiskID{lost.id[0], lost.wiped})
			})
			b.block(nil)
			b.leased(lost.id)
			b.check(<-done)
		})
	})
	t.Run("the first copy is not committed yet", func(t *testing.T) {
		inBubble(t, func(b *harness) {
			lead, entry, lost := wiped(b)
			lost.kill()
			md := b.at(lead).cluster.Metadata
			disk := api.DiskID{lost.id[0], lost.wiped}
			b.isolate(entry)
			uncommitted(b, lead, &wire.MetaCommand{Kind: wire.MetaReplaceDisk, Node: lost.id})
			uncommitted(b, lead, admission(lost))
			time.AfterFunc(time.Millisecond, func() { b.block(nil) })
			b.check(b.at(lead).admin.ReplaceNode(b.Context(), lost.id))
			if m, _ := md.View().Member(lost.id); m.Disk != disk {
				b.Errorf("the member's disk is %s, want %s", m.Disk, disk)
			}
		})
	})
	t.Run("the admission is not committed yet", func(t *testing.T) {
		inBubble(t, func(b *harness) {
			lead, entry, lost := wiped(b)
			lost.kill()
			b.check(b.at(lead).admin.ReplaceNode(b.Context(), lost.id))
			b.isolate(entry)
			uncommitted(b, lead, admission(lost))
			time.AfterFunc(time.Millisecond, func() { b.block(nil) })
			b.check(b.at(lead).admin.ReplaceNode(b.Context(), lost.id))
			admitted(b, lead, lost)
		})
	})
	t.Run("the new disk is lost too", func(t *testing.T) {
		inBubble(t, func(b *harness) {
			lead, entry, lost := wiped(b)
			b.check(b.at(entry).admin.ReplaceNode(b.Context(), lost.id))
			admitted(b, lead, lost)
			lost.kill()
			b.block(nil)
			lost.wipe()
			lost.start()
			b.check(b.at(entry).admin.ReplaceNode(b.Context(), lost.id))
			b.leased(lost.id)
		})
	})
}

// admission returns the command that admits a node with its current disk.
func admission(n *node) *wire.MetaCommand {
	return &wire.MetaCommand{Kind: wire.MetaAdmitNode, Joiner: wire.Founder{Node: n.id, Disk: api.DiskID{n.id[0], n.wiped}, Address: n.advertise}}
}

// uncommitted appends a command to the log of a metadata leader that reaches no quorum.
func uncommitted(b *harness, lead string, cmd *wire.MetaCommand) {
	cmd.ID[0] = byte(cmd.Kind)
	ctx, cancel := context.WithTimeout(b.Context(), time.Millisecond)
	defer cancel()
	_, _ = b.at(lead).host.Propose(ctx, uint64(api.MetaGroup), cmd.ID, wire.AppendMetaCommand(nil, cmd)) // it times out
}
