package cluster_test

import (
	"slices"
	"strings"
	"testing"
	"time"

	"tidal/node/api"
	"tidal/node/internal/format/wire"
)

// outgrow gives the metadata's votes to nodes that join, so that the cluster works without its founders.
func (b *harness) outgrow(joiners ...string) {
	b.Helper()
	b.up()
	for _, id := range joiners {
		b.joiner(id, "http://a").start()
	}
	b.leased(joiners...)
	b.setVoters(joiners...)
}

// plan commits a command that depends on the layout.
func (b *harness) plan(at string, kind wire.MetaKind, nodes ...string) {
	b.Helper()
	var err error
	defer func() {
		if b.Failed() {
			b.Log(err)
		}
	}()
	b.within(30*time.Second, kind.String()+" is committed", func() bool {
		c := b.at(at).cluster
		err = c.Metadata.Propose(b.Context(), &wire.MetaCommand{Kind: kind, Layout: c.View().Layout(), Nodes: nodes})
		return err == nil
	})
}

// setVoters makes exactly these nodes the voters of the metadata.
func (b *harness) setVoters(voters ...string) {
	b.Helper()
	b.plan(voters[0], wire.MetaSetVoters, slices.Sorted(slices.Values(voters))...)
	b.within(30*time.Second, "the voters are "+strings.Join(voters, ", "), func() bool {
		return slices.Equal(b.at(voters[0]).cluster.View().MetaVoters(), slices.Sorted(slices.Values(voters)))
	})
}

// loseDisk kills a node, empties its disk, and waits until another node sees its lease gone.
func (b *harness) loseDisk(id, witness string) {
	b.Helper()
	b.kill(id)
	b.nodes[id].wipe()
	b.within(10*time.Second, "the lease of "+id+" runs out", func() bool { return !b.at(witness).holds(id) })
}

func (b *harness) waitsFor(id, text string) {
	b.Helper()
	b.within(10*time.Second, id+" says "+text, func() bool { return strings.Contains(b.at(id).cluster.Lease.Waiting(), text) })
}

func TestEmptySoleFounderRejoinsTheClusterThatCallsIt(t *testing.T) {
	inBubbleOf(t, []string{"a"}, func(b *harness) {
		b.outgrow("b", "c", "d")
		b.loseDisk("a", "b")
		b.start("a")
		b.waitsFor("a", "`tidal node replace a` lets it back in")
		b.isolate("a") // a cluster that has called once exists, even if it falls silent
		b.never(10*time.Second, "a founds a cluster", b.at("a").cluster.Formed)
		if _, err := b.at("a").admin.Found(b.Context(), []string{"a"}); api.CodeOf(err) != api.CodeConflict {
			b.Errorf("cluster init: %v, want a conflict", err)
		}
		b.block(nil)
		b.check(b.at("b").admin.ReplaceNode(b.Context(), "a"))
		b.soon("a")
		if got, want := b.at("a").cluster.ID(), b.at("b").cluster.ID(); got != want {
			b.Errorf("a is in cluster %s, the others in %s", got, want)
		}
	})
}

func TestEmptyFounderDoesNotWaitForFoundersThatAreGone(t *testing.T) {
	inBubble(t, func(b *harness) {
		b.outgrow("d", "e", "f")
		b.kill("b", "c")
		b.loseDisk("a", "d")
		b.check(b.at("d").admin.ReplaceNode(b.Context(), "a"))
		b.start("a")
		b.soon("a")
	})
}

func TestEmptyFoundersFoundNothingIfOneOfThemIsCalled(t *testing.T) {
	inBubble(t, func(b *harness) {
		b.outgrow("d", "e", "f")
		for _, id := range []string{"a", "b", "c"} {
			b.loseDisk(id, "d")
		}
		b.block(func(from, to string, _ wire.Method) bool { return from > "c" && to < "c" }) // only c is called
		b.start("a", "b", "c")
		b.never(10*time.Second, "a founds a cluster", b.at("a").cluster.Formed)
		b.waitsFor("a", "has called node c, which therefore founds no second one")
	})
}

func TestFounderOfASecondClusterStopsServingWhenTheFirstReachesIt(t *testing.T) {
	inBubbleOf(t, []string{"a"}, func(b *harness) {
		b.outgrow("b", "c", "d")
		b.loseDisk("a", "b")
		b.isolate("a")
		b.start("a")
		b.soon("a")
		for range 2 { // a restart does not make it the real one
			b.block(nil)
			b.waitsFor("a", "has founded a second cluster")
			if _, _, err := b.at("a").admin.CreateTable(b.Context(), "t", api.TableSettings{}); api.CodeOf(err) != api.CodeWrongDisk {
				b.Errorf("the second cluster creates a table: %v", err)
			}
			b.never(5*time.Second, "a is ready", func() bool { return len(b.at("a").reasons()) == 0 })
			b.soon("b", "c", "d")
			b.kill("a")
			b.start("a")
		}
	})
}

func TestForgottenNodeOfADeadClusterStopsNoNewCluster(t *testing.T) {
	inBubbleOf(t, []string{"a"}, func(b *harness) {
		b.outgrow("b", "c", "d")
		b.kill(b.ids...)
		b.nodes["a"].wipe()
		b.start("a")
		b.soon("a")
		b.start("b") // without a quorum
		b.never(20*time.Second, "a stops serving", func() bool { return len(b.at("a").reasons()) > 0 })
	})
}

func TestOldMajorityIsFencedByTheRecoveredCluster(t *testing.T) {
	inBubble(t, func(b *harness) {
		b.up()
		a := b.nodes["a"]
		a.predecessor, a.members = b.at("a").cluster.ID(), map[string]string{"a": "http://a"}
		b.kill(b.ids...)
		a.wipe()
		b.start("a")
		b.soon("a")
		b.start("b", "c")
		for _, id := range []string{"b", "c"} {
			b.within(5*time.Second, id+" is fenced", func() bool {
				err := b.at(id).cluster.Gate.Fence()
				return err != nil && strings.Contains(err.Error(), "`tidal cluster recover` has replaced")
			})
		}
		b.never(10*time.Second, "a stops serving, or an old node serves", func() bool {
			return len(b.at("a").reasons()) > 0 || b.at("b").cluster.Lease.Held() || b.at("c").cluster.Lease.Held()
		})
	})
}
