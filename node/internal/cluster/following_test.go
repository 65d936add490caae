package cluster_test

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"tidal/cmd/tidal/e2e/tier"
	"tidal/node/api"
	"tidal/node/internal/format/wire"
)

func (b *harness) cut(x, y string) {
	b.block(func(from, to string, _ wire.Method) bool { return (from == x && to == y) || (from == y && to == x) })
}

func (r *running) notReadyBy(code string) bool {
	return slices.ContainsFunc(r.reasons(), func(x api.Reason) bool { return x.Code == code })
}

// awaitAllLinks waits until all nodes hear each other. A table's creation does not wait for routes across a broken link.
func (b *harness) awaitAllLinks() {
	b.Helper()
	b.within(5*time.Second, "all nodes hear each other", func() bool {
		return !slices.ContainsFunc(b.ids, func(id string) bool { return b.at(id).cluster.Peers.Detour("") != "" })
	})
}

// learner joins a node that gets no vote.
func (b *harness) learner(id string) {
	b.Helper()
	b.joiner(id, "http://a", "http://b", "http://c").start()
	b.soon(id)
}

// TestLearnerFindsALeaderThatJoinedInItsAbsence: the learner's old leader stays up, so raft keeps it.
func TestLearnerFindsALeaderThatJoinedInItsAbsence(t *testing.T) {
	inBubble(t, func(b *harness) {
		b.up()
		b.learner("d")
		b.lead("a")
		b.at("d").freeze(func() {
			b.learner("e")
			b.setVoters("a", "b", "e")
			b.lead("e")
			b.within(10*time.Second, "the lease of d runs out", func() bool { return !b.at("a").holds("d") })
		})
		b.within(10*time.Second, "d has a lease again", func() bool { return b.at("a").holds("d") })
		b.awaitAllLinks()
		b.create(1)
		b.soon("d")
	})
}

// freeze cuts a node off while f runs, without its noticing that any peer is down: a stopped process
// measures no silence.
func (r *running) freeze(f func()) {
	r.n.frozen.Store(true)
	f()
	r.n.frozen.Store(false)
}

func TestNodeWhoseLeaseIsNotRenewedIsNotReady(t *testing.T) {
	inBubble(t, func(b *harness) {
		b.up()
		b.learner("d")
		b.block(func(from, _ string, m wire.Method) bool { return from == "d" && m == wire.MethodRenew })
		b.within(12*time.Second, "d is not ready", func() bool { return b.at("d").notReadyBy("meta-behind") })
		b.block(nil)
		b.soon("d")
	})
}

func TestLearnersStayReadyWhileNobodyHasALeader(t *testing.T) {
	inBubble(t, func(b *harness) {
		b.up()
		b.learner("d")
		b.learner("e")
		b.lead("a")
		b.kill("b", "c") // a steps down and stays up, so the learners keep it as their leader
		b.never(20*time.Second, "a node is not ready", func() bool {
			return len(b.at("a").reasons())+len(b.at("d").reasons())+len(b.at("e").reasons()) > 0
		})
	})
}

func TestDeadLearnersLeaveTheVotersReady(t *testing.T) {
	inBubble(t, func(b *harness) {
		b.up()
		for _, id := range []string{"d", "e", "f", "g"} {
			b.learner(id)
			b.kill(id)
		}
		b.never(10*time.Second, "a is not ready", func() bool { return len(b.at("a").reasons()) > 0 })
	})
}

func TestBrokenLinkToTheMetadataLeaderCostsNoLease(t *testing.T) {
	for _, far := range []string{"b", "d"} { // a voter and a learner
		inBubble(t, func(b *harness) {
			b.up()
			b.learner("d")
			b.lead("a")
			b.cut("a", far)
			b.never(15*time.Second, far+" loses its lease or is not ready", func() bool {
				return !b.at("c").holds(far) || len(b.at(far).reasons()) > 0
			})
			term := b.at("c").cluster.Status().MetaTerm
			b.never(15*time.Second, "the leadership moves again", func() bool { return b.at("c").cluster.Status().MetaTerm != term })
			for i := range 4 { // on every node, with every owner
				_, _, err := b.at("a").admin.CreateTable(b.Context(), fmt.Sprint("t", i), api.TableSettings{Replicas: 1})
				b.check(err)
			}
		})
	}
}

func TestNodeThatOnlyOthersHearCountsAsRunning(t *testing.T) {
	inBubble(t, func(b *harness) {
		b.up()
		b.cut("a", "b")
		b.never(5*time.Second, "a counts b as down", func() bool { return !b.at("a").cluster.Metadata.Running("b") })
		b.kill("b")
		b.within(2*time.Second, "a counts b as down", func() bool { return !b.at("a").cluster.Metadata.Running("b") })
	})
}

// TestAbsentNodeFollowsAgain simulates a node that is frozen, cut off or stopped while members join,
// disks are replaced, and the votes and the leadership move.
func TestAbsentNodeFollowsAgain(t *testing.T) {
	for seed := range tier.Seeds(t, 3, 100, 500) {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			inBubble(t, func(b *harness) { b.absence(rand.New(rand.NewPCG(seed, 3))) })
		})
	}
}

func (b *harness) absence(r *rand.Rand) {
	b.up()
	b.learner("d")
	away := []string{"d", "d", "c"}[r.IntN(3)]
	b.lead("a")
	switch changes := func() { b.changeMembers(r, away) }; r.IntN(4) {
	case 0:
		b.isolate(away)
		changes()
		b.block(nil)
	case 1:
		b.kill(away)
		changes()
		b.start(away)
	default:
		b.at(away).freeze(changes)
	}
	b.within(15*time.Second, away+" has the newest metadata and a lease", func() bool {
		there, here := b.at("a").cluster.View(), b.at(away).cluster.View()
		l, live := there.Lease(away)
		return live && l.Incarnation == b.at(away).who.Incarnation && here.NextReplica == there.NextReplica
	})
	b.soon(b.ids...)
	b.awaitAllLinks()
	b.create(1)
}

// changeMembers adds a node that the absent one does not know, or knows with another disk, and moves
// the votes and the leadership at random.
func (b *harness) changeMembers(r *rand.Rand, away string) {
	b.within(10*time.Second, "the lease of "+away+" runs out", func() bool { return !b.at("a").holds(away) })
	b.learner("e")
	b.setVoters("a", "b", "e")
	if r.IntN(2) == 0 {
		b.loseDisk("b", "a")
		b.check(b.at("a").admin.ReplaceNode(b.Context(), "b"))
		b.start("b")
		b.within(30*time.Second, "b is a voter", func() bool { m, _ := b.at("a").cluster.View().Member("b"); return m.Voter })
		b.soon("b")
	}
	for range 1 + r.IntN(2) {
		b.lead([]string{"a", "b", "e", "e"}[r.IntN(4)])
	}
	<-time.After(time.Duration(r.IntN(3000)) * time.Millisecond)
}
