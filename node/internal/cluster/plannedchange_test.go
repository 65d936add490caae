package cluster_test

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"tidal/node/api"
	"tidal/node/internal/format/wire"
)

// drain makes a node drain for an hour, and waits until the metadata has that.
func (b *harness) drain(id string) {
	b.Helper()
	b.check(b.at(id).cluster.Drain.Acquire(api.NodeOrder{By: "test"}, time.Hour))
	b.within(10*time.Second, id+" drains", func() bool {
		l, _ := b.at("a").cluster.View().Lease(id)
		return l.Draining && b.owned(id) == 0
	})
}

func TestTableIsCreatedWhileANodeIsAway(t *testing.T) {
	for name, away := range map[string]func(*harness){
		"drained": func(b *harness) { b.drain("c") },
		"full": func(b *harness) {
			b.at("c").cluster.Drain.SetDiskFull(true)
			b.within(5*time.Second, "c drains", func() bool { l, _ := b.at("a").cluster.View().Lease("c"); return l.Draining })
		},
		"down": func(b *harness) {
			b.kill("c")
			b.within(10*time.Second, "the lease of c runs out", func() bool { return !b.at("a").holds("c") })
		},
	} {
		t.Run(name, func(t *testing.T) {
			inBubble(t, func(b *harness) {
				b.up()
				away(b)
				for replicas, want := range map[int]string{0: "a, b, c", 2: "a, b", 3: "a, b, c"} {
					table := fmt.Sprint("t", replicas)
					_, _, err := b.at("a").admin.CreateTable(b.Context(), table, api.TableSettings{Replicas: replicas})
					b.check(err)
					b.put(table, "row")
					if b.where(table) != want {
						b.Errorf("table %s is on %s, want %s", table, b.where(table), want)
					}
				}
			})
		})
	}
}

// TestGroupsLeaveTwoNodesWhileTheThirdIsAway: the only voter that stays cannot take over.
func TestGroupsLeaveTwoNodesWhileTheThirdIsAway(t *testing.T) {
	for name, away := range map[string]func(*harness){"drained": func(b *harness) { b.drain("c") }, "down": func(b *harness) { b.kill("c") }} {
		t.Run(name, func(t *testing.T) {
			inBubble(t, func(b *harness) {
				b.up()
				b.create(1)
				b.learner("d")
				b.learner("e")
				away(b)
				b.within(10*time.Second, "c is drained or without a lease", func() bool {
					l, live := b.at("d").cluster.View().Lease("c")
					return !live || l.Draining
				})
				d := b.at("d").cluster
				table, _ := d.View().TableNamed("t0")
				b.check(d.Metadata.Propose(b.Context(), &wire.MetaCommand{
					Kind: wire.MetaPlaceReplicas, Layout: d.View().Layout(), Placements: []wire.Placement{{Table: table.ID, Nodes: []string{"c", "d", "e"}}},
				}))
				b.within(20*time.Second, "the table is on c, d and e", func() bool { return b.where("t0") == "c, d, e" })
				b.setVoters("d", "e", "c")
			})
		})
	}
}

// waits returns the reports of all running nodes on their moves.
func (b *harness) waits() (all []wire.MoveWait) {
	for _, n := range b.nodes {
		if n.run != nil {
			all = append(all, n.run.cluster.Placement.Waits()...)
		}
	}
	return all
}

func TestOwnerNamesWhatItsMoveWaitsFor(t *testing.T) {
	for want, obstruct := range map[string]func(b *harness, owner string){
		"its replica on node d, which is down":              func(b *harness, _ string) { b.kill("d") },
		"its replica on node d, which has no link to node ": func(b *harness, owner string) { b.cut(owner, "d") },
	} {
		inBubble(t, func(b *harness) {
			b.up()
			b.create(1)
			b.learner("d")
			owner := b.ids[slices.IndexFunc(b.ids, func(id string) bool { return b.owned(id) == 1 })]
			obstruct(b, owner)
			_, err := b.at("a").admin.MoveReplica(b.Context(), "t0", owner, "d")
			b.check(err)
			b.within(15*time.Second, "the owner says "+want, func() bool {
				waits := b.waits()
				return len(waits) == 1 && waits[0].For >= 10*time.Second && strings.HasPrefix(waits[0].What, want)
			})
			b.block(nil)
			if b.nodes["d"].run == nil {
				b.start("d")
			}
			b.within(20*time.Second, "the move ends, and no node reports on it", func() bool {
				return !strings.Contains(b.where("t0"), owner) && len(b.waits()) == 0
			})
		})
	}
}

func TestOwnerNamesTheDrainedVoterThatCannotTakeOver(t *testing.T) {
	inBubble(t, func(b *harness) {
		b.up()
		b.create(1)
		b.drain("c")
		a := b.at("a").cluster
		table, _ := a.View().TableNamed("t0")
		b.check(a.Metadata.Propose(b.Context(), &wire.MetaCommand{
			Kind: wire.MetaPlaceReplicas, Layout: a.View().Layout(), Placements: []wire.Placement{{Table: table.ID, Wanted: 1, Nodes: []string{"c"}}},
		}))
		b.within(5*time.Second, "the owner names c", func() bool {
			waits := b.waits()
			return len(waits) == 1 && strings.HasPrefix(waits[0].What, "a voter that can take it over") && strings.HasSuffix(waits[0].What, ": node c is draining")
		})
	})
}

func TestErrorsNameAMissingQuorum(t *testing.T) {
	inBubble(t, func(b *harness) {
		b.up()
		b.create(1)
		a, noOwner := b.at("a").cluster, &api.Error{Code: api.CodeNoOwner, Message: "no owner"}
		b.kill("b")
		b.never(2*time.Second, "two of three are no quorum", func() bool { return !errors.Is(a.Peers.Explain("t0", noOwner), noOwner) })
		b.kill("c")
		b.within(2*time.Second, "a misses c", func() bool { return !a.Metadata.Running("c") })
		for group, err := range map[string]error{"table t0": a.Peers.Explain("t0", noOwner), "the metadata": a.Metadata.Fresh(b.Context())} {
			if want := "no quorum: " + group + " needs 2 of its 3 voters, and node a reaches 1 (not b, c): "; err == nil || !strings.HasPrefix(err.Error(), want) {
				b.Errorf("%v, want %q", err, want)
			}
		}
	})
}
