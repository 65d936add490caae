package cluster_test

import (
	"context"
	"testing"
	"time"

	"tidal/node/api"
)

// An operator claims a node's drain and dies. The node owns nothing
// while the claim lasts, and takes its tables again by itself.
func TestNodeTakesTablesBackWhenClaimExpires(t *testing.T) {
	inBubble(t, func(b *harness) {
		b.up()
		b.create(6)
		b.within(15*time.Second, "two tables on each node", func() bool { return b.at("c").cluster.Placement.Owned() == 2 })
		c := b.at("c").cluster
		if err := c.Drain.Acquire(api.NodeOrder{By: "ann"}, 30*time.Second); err != nil {
			b.Fatal(err)
		}
		b.within(3*time.Second, "c owns nothing", func() bool { return c.Placement.Owned() == 0 })
		b.within(time.Second, "a sees the drain", func() bool { l, _ := b.at("a").cluster.View().Lease("c"); return l.Draining })
		b.never(20*time.Second, "c owns a table, or leads the metadata", func() bool { return c.Placement.Owned() > 0 || b.metaLeader() == "c" })
		b.within(10*time.Second, "the claim is over", func() bool { return c.Drain.Claim() == nil && !c.Draining() })
		b.within(2*time.Second, "a sees its end", func() bool { l, _ := b.at("a").cluster.View().Lease("c"); return !l.Draining })
		b.within(15*time.Second, "c owns two tables again", func() bool { return c.Placement.Owned() == 2 })
	})
}

func TestClaimsAreAcquiredRenewedAndReleased(t *testing.T) {
	inBubble(t, func(b *harness) {
		b.up()
		c := b.at("c").cluster
		claim := func(by string, epoch uint64, want api.Code) {
			t.Helper()
			if err := c.Drain.Acquire(api.NodeOrder{By: by, Epoch: epoch}, 10*time.Second); api.CodeOf(err) != want {
				t.Errorf("claim of %s with epoch %d: %v, want %q", by, epoch, err, want)
			}
		}
		release := func(epoch uint64, want api.Code) {
			t.Helper()
			if err := c.Drain.Release(api.NodeOrder{Epoch: epoch}); api.CodeOf(err) != want {
				t.Errorf("release of epoch %d: %v, want %q", epoch, err, want)
			}
		}
		claim("ann", 0, "")
		if now := c.Drain.Claim(); now == nil || now.By != "ann" || now.Epoch != 1 || now.EndsIn != "10s" {
			t.Errorf("claim: %+v", now)
		}
		claim("ann", 0, "") // she forgot the number
		claim("bob", 0, api.CodeClaimed)
		claim("bob", 1, api.CodeClaimed)
		if err := c.Drain.MayOrder(api.NodeOrder{}); api.CodeOf(err) != api.CodeClaimed {
			t.Errorf("an order without the claim's epoch: %v", err)
		}
		if err := c.Drain.MayOrder(api.NodeOrder{Epoch: 1}); err != nil {
			t.Errorf("an order with the claim's epoch: %v", err)
		}
		claim("bob", 5, "") // a later roll
		claim("ann", 1, api.CodeClaimed)
		release(1, api.CodeClaimed)
		<-time.After(6 * time.Second)
		claim("bob", 5, "") // renewed
		<-time.After(6 * time.Second)
		if !c.Draining() {
			t.Error("a claim that was renewed ran out")
		}
		<-time.After(5 * time.Second)
		if c.Draining() || c.Drain.Claim() != nil {
			t.Error("the claim did not run out")
		}
		claim("bob", 5, api.CodeClaimed) // its claim has expired
		if err := c.Drain.MayOrder(api.NodeOrder{Epoch: 4}); api.CodeOf(err) != api.CodeClaimed {
			t.Errorf("an order of an old epoch: %v", err)
		}
		if err := c.Drain.MayOrder(api.NodeOrder{}); err != nil {
			t.Errorf("an order without an epoch when no claim lasts: %v", err)
		}
		claim("ann", 0, "")
		release(0, "")
		if c.Draining() {
			t.Error("draining after the release")
		}
		claim("ann", 6, api.CodeClaimed)
		claim("ann", 7, "")
	})
}

// leave drains a node and requests approval to stop, with a timeout.
func (r *running) leave(ctx context.Context, patience time.Duration) error {
	ctx, cancel := context.WithTimeout(ctx, patience)
	defer cancel()
	r.cluster.Drain.ForStop(ctx)
	if missing := r.cluster.Drain.AwaitReleased(ctx); len(missing) > 0 {
		r.n.bed.Errorf("%s was not released by %v", r.n.id, missing)
	}
	return r.cluster.Drain.AwaitStopApproval(ctx)
}
