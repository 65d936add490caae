package cluster_test

import (
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"tidal/cmd/tidal/e2e/tier"
	"tidal/node/api"
	"tidal/node/internal/format/wire"
)

// This test forms a cluster without its lowest or highest member. That member joins later as a
// voter, so the cluster then tolerates another failure.
func TestAbsentFounderJoinsLaterAsVoter(t *testing.T) {
	for _, away := range []string{"a", "c"} {
		t.Run(away, func(t *testing.T) {
			inBubble(t, func(b *harness) {
				there := slices.DeleteFunc(slices.Clone(b.ids), func(id string) bool { return id == away })
				b.start(there...)
				b.within(10*time.Second, "it is said who is missing", func() bool {
					return strings.Contains(b.at(there[1]).cluster.Lease.Waiting(), "member "+away+" at http://"+away)
				})
				got, err := b.at(there[1]).admin.Found(b.Context(), []string{there[1], there[0]})
				b.check(err)
				if got.Proposer != there[0] || !slices.Equal(got.Members, there) || !slices.Equal(got.Without, []string{away}) || got.ClusterID.IsZero() {
					b.Errorf("%+v", got)
				}
				b.leased(there...)
				if _, err = b.at(there[0]).admin.Found(b.Context(), there); api.CodeOf(err) != api.CodeConflict {
					b.Errorf("again: %v", err)
				}
				b.start(away)
				b.leased(away)
				b.within(10*time.Second, away+" is ready", func() bool { return len(b.at(away).reasons()) == 0 })
				for _, id := range b.ids {
					if s := b.at(id).cluster.Status(); s.ClusterID != got.ClusterID || len(s.Members) != 3 || slices.ContainsFunc(s.Members, func(m api.Member) bool { return !m.Voter }) {
						b.Errorf("node %s: %+v", id, s)
					}
				}
				b.nodes[there[0]].kill()
				b.within(20*time.Second, "the lease of "+there[0]+" runs out", func() bool { return !b.at(away).holds(there[0]) })
				// Its first disk is bound to its name now.
				b.start(there[0])
				b.leased(there[0])
				b.nodes[away].kill()
				b.nodes[away].wipe()
				b.start(away)
				b.within(10*time.Second, away+" is told why it is not let in", func() bool {
					return strings.Contains(b.at(away).cluster.Lease.Waiting(), "`tidal node replace "+away+"` lets it back in")
				})
			})
		})
	}
}

func TestFoundingRefusesInvalidRequests(t *testing.T) {
	for _, tt := range []struct {
		name    string
		start   []string
		members []string
		say     string
	}{
		{"no majority", []string{"a"}, []string{"a"}, "1 of the 3 listed members are named, and a cluster forms with 2 or more"},
		{"one that is away", []string{"a"}, []string{"a", "b"}, "not all members that are named can form a cluster: member b at http://b"},
		{"the lowest is away", []string{"b"}, []string{"a", "b"}, "node a has the lowest id of those named and is to propose the cluster: at http://a"},
		{"a stranger", []string{"a", "b"}, []string{"a", "z"}, "node z is not in the member list of node a"},
	} {
		t.Run(tt.name, func(t *testing.T) {
			inBubble(t, func(b *harness) {
				b.start(tt.start...)
				_, err := b.at(tt.start[0]).admin.Found(b.Context(), tt.members)
				if api.CodeOf(err) != api.CodeConflict || !strings.Contains(err.Error(), tt.say) {
					b.Errorf("%v, want %q", err, tt.say)
				}
				for _, id := range tt.start {
					if b.at(id).cluster.Formed() {
						b.Errorf("node %s belongs to a cluster", id)
					}
				}
			})
		})
	}
	t.Run("one that is there", func(t *testing.T) {
		inBubbleOf(t, []string{"a", "b", "c", "d", "e"}, func(b *harness) {
			b.start("b", "c", "d", "e")
			_, err := b.at("b").admin.Found(b.Context(), []string{"b", "c", "d"})
			if err == nil || !strings.Contains(err.Error(), "member e, which was left out, is running and can take part") {
				b.Errorf("%v", err)
			}
		})
	})
}

// This test proposes two lists at once. One gets a leader. A node that accepted the other
// reports it, and can join with an empty disk.
func TestLoserOfConcurrentFoundingCanRejoin(t *testing.T) {
	inBubble(t, func(b *harness) {
		b.block(func(_, to string, _ wire.Method) bool { return to == "c" })
		b.start("a", "b", "c")
		b.within(10*time.Second, "a waits for c", func() bool { return strings.Contains(b.at("a").cluster.Lease.Waiting(), "member c") })
		// a is partitioned after b has answered its probe.
		b.block(func(from, to string, m wire.Method) bool {
			return to == "c" || (from == "a" && m == wire.MethodFormAccept)
		})
		lost, err := b.at("a").admin.Found(b.Context(), []string{"a", "b"})
		b.check(err)
		b.block(func(from, to string, _ wire.Method) bool { return from == "a" || to == "a" })
		won, err := b.at("b").admin.Found(b.Context(), []string{"b", "c"})
		b.check(err)
		b.leased("b", "c")
		b.block(nil)
		b.within(10*time.Second, "a says who has taken another list", func() bool {
			return strings.Contains(b.at("a").cluster.Lease.Waiting(), "member b at http://b has not taken the founding list: node a belongs to cluster id "+lost.ClusterID.String()+", node b to "+won.ClusterID.String())
		})
		b.never(10*time.Second, "a cluster that lost is led", func() bool { return b.at("a").cluster.Lease.Held() || lost.ClusterID == won.ClusterID })
		b.nodes["a"].kill()
		b.nodes["a"].wipe()
		b.start("a")
		b.leased("a")
	})
}

// foundings runs concurrent founding requests under partitions and crashes, and returns the number
// of clusters with a leader.
func foundings(t *testing.T, seed uint64) (led int) {
	t.Helper()
	inBubbleOf(t, []string{"a", "b", "c", "d", "e"}, func(b *harness) {
		r := rand.New(rand.NewPCG(seed, 1))
		side := map[string]int{}
		for _, id := range b.ids {
			side[id] = r.IntN(2)
		}
		cut, lost := r.IntN(3) > 0, r.IntN(60)
		losing := rand.New(rand.NewPCG(seed, 2)) // under the harness's lock
		b.block(func(from, to string, m wire.Method) bool {
			return (cut && side[from] != side[to]) || (m == wire.MethodFormAccept && losing.IntN(100) < lost)
		})
		b.start(b.ids...)
		var operators sync.WaitGroup
		for range 3 {
			at := b.ids[r.IntN(len(b.ids))]
			named := slices.DeleteFunc(slices.Clone(b.ids), func(id string) bool { return (cut && side[id] != side[at]) || (!cut && r.IntN(4) == 0) })
			late, run := time.Duration(r.IntN(50))*time.Millisecond, b.at(at)
			operators.Go(func() {
				<-time.After(late)
				_ = run.asked(func() error { // one may be refused, or its node is gone
					_, err := run.admin.Found(run.ctx, named)
					return err
				})
			})
		}
		for range r.IntN(4) {
			<-time.After(time.Duration(r.IntN(60)) * time.Millisecond)
			n := b.nodes[b.ids[r.IntN(len(b.ids))]]
			n.kill()
			n.start()
		}
		operators.Wait()
		<-time.After(5 * time.Second)
		b.block(nil)
		<-time.After(20 * time.Second)
		led = b.led()
	})
	return led
}

// led returns the number of clusters with a leader.
func (b *harness) led() int {
	ids := map[api.ClusterID]bool{}
	for _, id := range b.ids {
		if c := b.at(id).cluster; c.Lease.Held() {
			ids[c.ID()] = true
		}
	}
	return len(ids)
}

// Concurrent founding requests yield exactly one cluster with a leader.
func TestConcurrentFoundingYieldsOneCluster(t *testing.T) {
	for seed := range tier.Seeds(t, 3, 100, 500) {
		if led := foundings(t, seed); led != 1 {
			t.Errorf("seed %d: %d clusters are led", seed, led)
		}
	}
}

// This test founds a cluster on each side of a partition. One side lacks a majority; with the
// PartVoters defect both get a leader.
func TestFoundingAcrossPartitionElectsOneLeader(t *testing.T) {
	tier.SkipWithoutFaults(t)
	for _, part := range []bool{false, true} {
		want := map[bool]int{false: 1, true: 2}[part]
		inBubbleOf(t, []string{"a", "b", "c", "d", "e"}, func(b *harness) {
			for _, n := range b.nodes {
				n.part = part
			}
			b.block(func(from, to string, _ wire.Method) bool { return (from < "d") != (to < "d") })
			b.start(b.ids...)
			_, err := b.at("b").admin.Found(b.Context(), []string{"a", "b", "c"})
			b.check(err)
			_, err = b.at("d").admin.Found(b.Context(), []string{"d", "e"})
			if (err == nil) != part {
				b.Errorf("with the defect %t: the smaller side founds a cluster: %v", part, err)
			}
			<-time.After(10 * time.Second)
			b.block(nil)
			<-time.After(20 * time.Second)
			if led := b.led(); led != want {
				b.Errorf("with the defect %t: %d clusters are led, want %d; %s", part, led, want, b.say())
			}
		})
	}
}
