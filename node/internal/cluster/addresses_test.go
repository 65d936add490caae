package cluster_test

import (
	"strings"
	"testing"
	"time"

	"tidal/node/api"
)

// move gives a stopped node a new address, and updates the member lists of the named nodes only.
func (b *harness) move(id, url string, lists ...string) {
	b.mu.Lock()
	defer b.mu.Unlock()
	n := b.nodes[id]
	if b.mu.at[n.advertise] == id {
		delete(b.mu.at, n.advertise)
	}
	b.mu.at[url], n.advertise = id, url
	for _, of := range lists {
		b.nodes[of].members[id] = url
	}
}

func (b *harness) kill(ids ...string) {
	for _, id := range ids {
		b.nodes[id].kill()
	}
}

// soon waits for nodes to become ready, within a time acceptable to an operator.
func (b *harness) soon(ids ...string) {
	b.Helper()
	begun := time.Now()
	for _, id := range ids {
		b.within(10*time.Second-time.Since(begun), id+" is ready", func() bool {
			return b.at(id).cluster.Lease.Held() && len(b.at(id).reasons()) == 0
		})
	}
}

func TestNodesFindEachOtherAtNewAddresses(t *testing.T) {
	for _, test := range []struct {
		name  string
		ids   []string
		moves func(b *harness)
	}{
		{"one, and its own list alone has it", []string{"a", "b", "c"}, func(b *harness) {
			b.kill("a")
			b.move("a", "http://a2", "a")
			b.start("a")
		}},
		{"all, and every list is right", []string{"a", "b", "c"}, func(b *harness) {
			b.kill(b.ids...)
			for _, id := range b.ids {
				b.move(id, "http://"+id+"2", b.ids...)
			}
			b.start(b.ids...)
		}},
		{"two of three, and their own lists alone have them", []string{"a", "b", "c"}, func(b *harness) {
			b.kill("a", "b")
			b.move("a", "http://a2", "a")
			b.move("b", "http://b2", "b")
			b.start("a", "b")
		}},
		{"four of five, and their own lists alone have them", []string{"a", "b", "c", "d", "e"}, func(b *harness) {
			b.kill(b.ids...)
			for _, id := range []string{"a", "b", "c", "d"} {
				b.move(id, "http://"+id+"2", id)
			}
			b.start(b.ids...)
		}},
		{"one after the other, and then all start at once with the lists of the first day", []string{"a", "b", "c"}, func(b *harness) {
			for _, id := range b.ids {
				b.kill(id)
				b.move(id, "http://"+id+"2")
				b.start(id)
				b.soon(id)
			}
			b.kill(b.ids...)
			b.start(b.ids...)
		}},
		{"one, to the address that another had", []string{"a", "b", "c"}, func(b *harness) {
			b.kill("b", "c")
			b.move("b", "http://b2", "b")
			b.move("c", "http://b", "c")
			b.start("b", "c")
		}},
	} {
		t.Run(test.name, func(t *testing.T) {
			inBubbleOf(t, test.ids, func(b *harness) {
				b.up()
				b.create(1)
				test.moves(b)
				b.soon(b.ids...)
				b.put("t0", "row")
				for _, id := range b.ids {
					if told := b.at(id).cluster.Status().Refusals; len(told) > 0 {
						b.Errorf("%s still lists %v", id, told)
					}
				}
			})
		})
	}
}

// All voters move and lose each other. The only node that all can
// reach is a learner, which passes their addresses on.
func TestLearnerPassesOnAddressesOfMovedVoters(t *testing.T) {
	inBubble(t, func(b *harness) {
		b.up()
		b.joiner("d", "http://a").start()
		b.soon("d")
		b.kill("a", "b", "c")
		for _, id := range []string{"a", "b", "c"} {
			b.move(id, "http://"+id+"2", id)
		}
		b.start("a", "b", "c")
		b.soon(b.ids...)
	})
}

// This test moves a node that is in no member list.
func TestJoinedNodeIsFoundAtNewAddress(t *testing.T) {
	inBubble(t, func(b *harness) {
		b.up()
		d := b.joiner("d", "http://a")
		d.start()
		b.soon("d")
		d.kill()
		b.move("d", "http://d2")
		d.start()
		b.soon("d")
	})
}

// All nodes have moved, and only cluster.join has a founder's new address.
func TestJoinedNodeFindsMovedClusterByJoinAddress(t *testing.T) {
	inBubble(t, func(b *harness) {
		b.up()
		d := b.joiner("d", "http://a")
		d.start()
		b.soon("d")
		b.kill(b.ids...)
		for _, id := range []string{"a", "b", "c"} {
			b.move(id, "http://"+id+"2", "a", "b", "c")
		}
		b.move("d", "http://d2")
		d.join = []string{"http://a2"}
		b.start(b.ids...)
		b.soon(b.ids...)
	})
}

// Another machine takes a node's place, with an empty disk.
func TestReplacementIsFoundAtNewAddress(t *testing.T) {
	inBubble(t, func(b *harness) {
		b.up()
		b.kill("c")
		b.within(10*time.Second, "the lease of c runs out", func() bool { return !b.at("a").holds("c") })
		b.nodes["c"].wipe()
		b.move("c", "http://c2", "c")
		b.start("c")
		b.within(10*time.Second, "c is refused", func() bool {
			return len(b.at("a").cluster.Status().Refusals)+len(b.at("b").cluster.Status().Refusals) > 0
		})
		b.check(b.at("a").admin.ReplaceNode(b.Context(), "c"))
		b.soon("c")
		for _, id := range b.ids {
			if told := b.at(id).cluster.Status().Refusals; len(told) > 0 {
				b.Errorf("c is admitted, and %s still lists %v", id, told)
			}
		}
	})
}

// The metadata records no address without a quorum. A node keeps announced
// addresses over a restart, even if it moves itself.
func TestAnnouncedAddressesSurviveRestartWithoutQuorum(t *testing.T) {
	inBubbleOf(t, []string{"a", "b", "c", "d", "e"}, func(b *harness) {
		b.up()
		b.kill(b.ids...)
		b.move("a", "http://a2")
		b.start("a", "c")
		hears := func(id, other string) func() bool {
			return func() bool { inc, _ := network{b.at(id)}.Heard(other); return inc == b.at(other).who.Incarnation }
		}
		b.within(5*time.Second, "c hears a", hears("c", "a"))
		<-time.After(time.Second)
		b.kill("c")
		b.move("c", "http://c2")
		b.start("c")
		b.within(5*time.Second, "a hears c", hears("a", "c"))
		b.start("b", "d", "e")
		b.soon(b.ids...)
	})
}

// lead makes a node the leader of the metadata.
func (b *harness) lead(id string) {
	b.Helper()
	b.within(10*time.Second, id+" takes the meta group over", func() bool {
		old := b.metaLeader()
		if old == id {
			return true
		}
		to, err := b.at(old).host.CaughtUpVoter(b.Context(), uint64(api.MetaGroup), id, 0) // 0 while it lacks an entry
		return err == nil && to != 0 && b.at(old).host.Transfer(b.Context(), uint64(api.MetaGroup), to) == nil
	})
	b.within(5*time.Second, id+" leads the meta group", func() bool { return b.at(id).cluster.Status().MetaLeader == id })
}

// This test partitions a node while another returns with a new disk and becomes
// metadata leader. The first node must accept the unknown disk to learn of the change.
func TestReturningNodeAcceptsLeaderWithReplacedDisk(t *testing.T) {
	for _, test := range []struct {
		name     string
		knowsOld bool // the cut comes after the old disk is given up
	}{{"before the old disk is given up", false}, {"before the new disk is admitted", true}} {
		t.Run(test.name, func(t *testing.T) {
			inBubbleOf(t, []string{"a", "b", "c", "d", "e"}, func(b *harness) {
				b.up()
				b.kill("b")
				b.within(10*time.Second, "the lease of b runs out", func() bool { return !b.at("a").holds("b") })
				if b.metaLeader() == "d" {
					b.lead("a")
				}
				if !test.knowsOld {
					b.isolate("d")
				}
				b.check(b.at("a").admin.ReplaceNode(b.Context(), "b"))
				if test.knowsOld {
					b.within(5*time.Second, "d knows", func() bool { m, _ := b.at("d").cluster.View().Member("b"); return m.Disk.IsZero() })
					b.isolate("d")
				}
				b.nodes["b"].wipe()
				b.start("b")
				b.within(30*time.Second, "b is a voter", func() bool { m, _ := b.at("a").cluster.View().Member("b"); return m.Voter })
				b.lead("b")
				b.within(10*time.Second, "the lease of d runs out", func() bool { return !b.at("a").holds("d") })
				b.block(nil)
				b.within(5*time.Second, "d follows b", func() bool { return b.at("d").cluster.Status().MetaLeader == "b" })
				b.within(5*time.Second, "d has its lease", func() bool { return b.at("a").holds("d") })
				b.soon("d")
			})
		})
	}
}

// A node that reaches every peer except the metadata leader misses
// changes, so it is not ready.
func TestNodeCutOffFromMetadataLeaderIsNotReady(t *testing.T) {
	inBubble(t, func(b *harness) {
		b.up()
		b.soon(b.ids...)
		b.lead("a")
		b.at("b").cluster.Drain.SetDiskFull(true) // it drains, and so takes no leadership
		b.cut("a", "c")
		b.within(20*time.Second, "c says that it misses the leader", func() bool {
			for _, r := range b.at("c").reasons() {
				if r.Code == "meta-behind" && strings.Contains(r.Detail, "though node b knows one") {
					return true
				}
			}
			return false
		})
		b.block(nil)
		b.soon("a", "c")
	})
}
