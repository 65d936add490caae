package cluster_test

import (
	"slices"
	"testing"
	"time"

	"tidal/node/api"
)

// lagOn returns the reported lag of a table's replica on a node, or nil if it is unknown.
func lagOn(x *api.Table, node string) *int64 {
	i := slices.IndexFunc(x.Replicas, func(r api.Replica) bool { return r.Node == node })
	return x.Replicas[i].Lag
}

// A new owner reports a dead replica's lag as unknown, not as the whole log.
func TestLagOfDeadReplicaIsUnknown(t *testing.T) {
	inBubble(t, func(b *harness) {
		b.up()
		b.create(1)
		home := b.atHome("t0")
		b.write("t0", "k")
		others := b.others(home)
		b.nodes[others[0]].kill()
		b.hand(home, "t0", api.HandOver{To: others[1], TTL: "30s", By: "ann"}, "")
		x, err := b.at(home).admin.Table(b.Context(), "t0")
		b.check(err)
		if lag := lagOn(&x, others[0]); lag != nil {
			t.Errorf("an owner that has never heard the dead replica reports a lag of %d", *lag)
		}
		b.within(time.Second, "what the live ones lack is known", func() bool {
			x, err = b.at(home).admin.Table(b.Context(), "t0")
			b.check(err)
			lag := lagOn(&x, home)
			return lag != nil && *lag == 0 && lagOn(&x, others[1]) != nil
		})
	})
}

// Lag is unknown while no owner reports the frontier.
func TestLagIsUnknownWithoutOwner(t *testing.T) {
	inBubble(t, func(b *harness) {
		b.up()
		b.create(1)
		home := b.atHome("t0")
		others := b.others(home)
		b.within(5*time.Second, "nobody lacks anything", func() bool {
			s := b.at(others[0]).see()
			return lagOn(&s.Tables[0], others[0]) != nil && s.Window.MaxLag != nil && *s.Window.MaxLag == 0
		})
		b.nodes[home].kill()
		b.nodes[others[1]].kill()
		b.within(10*time.Second, "no lag is told", func() bool {
			s := b.at(others[0]).see()
			return s.Tables[0].Frontier != nil && lagOn(&s.Tables[0], others[0]) == nil && s.Window.MaxLag == nil
		})
	})
}
