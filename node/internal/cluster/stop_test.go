package cluster_test

import (
	"context"
	"slices"
	"sync"
	"testing"
	"time"

	"tidal/node/api"
	"tidal/node/internal/format/wire"
)

// Of two nodes that stop simultaneously, the second waits until the first is back.
func TestSecondStoppingNodeWaitsForTheFirst(t *testing.T) {
	inBubble(t, func(b *harness) {
		b.up()
		b.create(6)
		type end struct {
			id  string
			err error
		}
		ends := make(chan end, 2)
		for _, id := range []string{"a", "b"} {
			go func() { ends <- end{id, b.at(id).leave(b.Context(), 20*time.Second)} }()
		}
		first := <-ends
		if first.err != nil {
			b.Fatalf("%s: %v", first.id, first.err)
		}
		b.nodes[first.id].kill() // its stop is complete
		b.never(10*time.Second, "the second went too", func() bool { return len(ends) > 0 })
		b.write("t0", "k")
		b.start(first.id)
		b.leased(first.id)
		second := <-ends
		if second.err != nil || second.id == first.id {
			t.Errorf("%s after %s: %v", second.id, first.id, second.err)
		}
	})
}

// After an approved stop the node has no lease, even if it keeps running.
func TestApprovedStopEndsLease(t *testing.T) {
	inBubble(t, func(b *harness) {
		b.up()
		c := b.at("c")
		b.within(5*time.Second, "c is ready", func() bool { return len(c.reasons()) == 0 })
		b.check(c.leave(b.Context(), 10*time.Second))
		c.cluster.Drain.CancelStop()
		b.never(3*time.Second, "c is ready", func() bool {
			why := c.reasons()
			return c.cluster.Lease.Held() || c.cluster.Lease.Waiting() == "" || len(why) != 1 || why[0].Code != "no-lease"
		})
	})
}

// A node whose stop approval is lost still detects the withdrawal, instead
// of waiting forever for a lease.
func TestNodeDetectsWithdrawalIfApprovalIsLost(t *testing.T) {
	inBubble(t, func(b *harness) {
		b.up()
		c := b.at("c").cluster
		if c.Lease.ConfirmWithdrawn(b.Context()) {
			t.Error("c has left before its stop was approved")
		}
		b.lose(func(from string, m wire.Method) bool { return from == "c" && m == wire.MethodWithdraw })
		if err := b.at("c").leave(b.Context(), 10*time.Second); err != nil {
			t.Errorf("the stop was not approved: %v", err)
		}
	})
}

// A node that is partitioned before it sees its approval cancels the stop, and must
// end once it reconnects.
func TestNodeEndsAfterMissingItsStopApproval(t *testing.T) {
	inBubble(t, func(b *harness) {
		b.up()
		c := b.at("c").cluster
		c.Drain.ForStop(b.Context())
		b.within(5*time.Second, "c knows which other node leads the metadata", func() bool {
			lead := c.Status().MetaLeader
			return lead != "" && lead != "c"
		})
		// c gets one attempt, so the leader must be able to approve it.
		b.within(5*time.Second, "a and b hear each other and have an active leader", func() bool {
			x, y := b.at("a").cluster, b.at("b").cluster
			return x.Peers.Heard("b") && y.Peers.Heard("a") && x.Metadata.Fresh(b.Context()) == nil
		})
		b.lose(func(_ string, m wire.Method) bool { return m != wire.MethodLinks }) // the approval needs those answers
		b.block(func(from, to string, m wire.Method) bool {
			return (from == "c") != (to == "c") && m != wire.MethodWithdraw
		})
		ctx, cancel := context.WithTimeout(b.Context(), 300*time.Millisecond)
		defer cancel()
		if err := c.Drain.AwaitStopApproval(ctx); err == nil || c.Lease.ConfirmWithdrawn(b.Context()) {
			b.Fatalf("c knows of it: %v", err)
		}
		if b.at("a").holds("c") {
			b.Fatal("the stop of c was not approved")
		}
		c.Drain.CancelStop()
		b.lose(nil)
		b.block(nil)
		select {
		case <-c.Lease.Gone():
		case <-time.After(10 * time.Second):
			t.Errorf("c keeps running: %s", b.say())
		}
	})
}

// A node that a quorum needs waits until its deadline, and the error
// names the group.
func TestNeededNodeWaitsUntilStopDeadline(t *testing.T) {
	inBubble(t, func(b *harness) {
		b.up()
		b.create(1)
		b.nodes["a"].kill()
		b.within(10*time.Second, "a's lease is gone", func() bool { return !b.at("b").holds("a") })
		err := b.at("b").leave(b.Context(), 10*time.Second)
		if api.CodeOf(err) != api.CodeNotReady {
			t.Errorf("the stop request ended with: %v", err)
		}
	})
}

// When the whole cluster stops, no node waits for another to return.
func TestStopOfWholeClusterWaitsForNobody(t *testing.T) {
	inBubble(t, func(b *harness) {
		b.up()
		b.create(6)
		begun := time.Now()
		var wg sync.WaitGroup
		for _, id := range b.ids {
			wg.Go(func() {
				if err := b.at(id).leave(b.Context(), 20*time.Second); err != nil {
					t.Errorf("%s: %v", id, err)
				}
			})
		}
		wg.Wait()
		if took := time.Since(begun); took > 5*time.Second {
			t.Errorf("it took %v", took)
		}
	})
}

// The last node stops without approval, since no leader and no quorum are left.
func TestLastNodeStopsWithoutApproval(t *testing.T) {
	inBubble(t, func(b *harness) {
		b.up()
		b.create(6)
		b.nodes["a"].kill()
		b.nodes["b"].kill()
		begun := time.Now()
		if err := b.at("c").leave(b.Context(), 20*time.Second); err != nil {
			t.Errorf("the stop was not approved: %v", err)
		}
		if took := time.Since(begun); took > 6*time.Second {
			t.Errorf("it took %v", took)
		}
	})
}

// A peer that has not heard of the new owners has
// not released the node.
func TestNodeIsReleasedOnlyWhenEveryPeerKnowsNewOwners(t *testing.T) {
	inBubble(t, func(b *harness) {
		b.up()
		b.create(6)
		b.within(15*time.Second, "two tables on each node", func() bool { return b.at("c").cluster.Placement.Owned() == 2 })
		ctx, cancel := context.WithTimeout(b.Context(), 2*time.Second)
		defer cancel()
		// c still owns two tables, and keeps them.
		if missing := b.at("c").cluster.Drain.AwaitReleased(ctx); len(missing) > 0 {
			t.Errorf("not released by %v, though c keeps what it owns", missing)
		}
		b.block(func(_, to string, m wire.Method) bool { return to == "b" && m == wire.MethodReleased })
		if missing := b.at("c").cluster.Drain.AwaitReleased(ctx); !slices.Equal(missing, []string{"b"}) {
			t.Errorf("not released by %v, want b", missing)
		}
	})
}
