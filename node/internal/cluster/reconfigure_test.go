package cluster_test

import (
	"slices"
	"testing"
	"time"

	"tidal/node/api"
	"tidal/node/internal/format/wire"
)

// This test has a table's owner die when it alone knows that a
// replica has left the table. Two of the three voters live, and one of them takes over
// while the dead one is away.
func TestVoterTakesOverIfOnlyDeadOwnerKnewOfRemoval(t *testing.T) {
	inBubble(t, func(b *harness) {
		b.up()
		b.create(1)
		b.put("t0", "row")
		d := b.joiner("d", "http://a")
		d.start()
		b.leased("d")
		tab, err := b.at("a").admin.Table(b.Context(), "t0")
		b.check(err)
		from := map[string]string{"a": "b", "b": "c", "c": "a"}[tab.Owner]
		leaves, _ := b.at(from).holdsReplica("t0")
		_, err = b.at(from).admin.MoveReplica(b.Context(), "t0", from, "d")
		b.check(err)

		left := func() bool {
			p, err := b.at(tab.Owner).host.Progress(b.Context(), uint64(tab.ID))
			b.check(err)
			return !p.Conf.Joint && !slices.Contains(p.Conf.Voters, leaves)
		}
		look := time.NewTicker(100 * time.Microsecond) // the next heartbeat would tell the others
		defer look.Stop()
		for begun := time.Now(); !left(); <-look.C {
			if time.Since(begun) > 20*time.Second {
				b.Fatalf("the replica has not left: %s", b.say())
			}
		}
		b.block(func(from, _ string, m wire.Method) bool { return from == tab.Owner && m == 0 }) // its calls are heard
		<-time.After(200 * time.Millisecond)                                                     // the metadata records the change, and the replica is dropped
		b.nodes[tab.Owner].kill()
		b.put("t0", "another")
		b.within(20*time.Second, "the replica is on d", func() bool { return !b.at("d").moving("t0") })
	})
}

// moving reports whether a table has a move in progress.
func (r *running) moving(table string) bool {
	t, ok := r.cluster.View().TableNamed(table)
	return !ok || t.Moving()
}

// TestOwnerStaysDuringACopy moves the owner's own replica, so that the table's place is elsewhere,
// and holds up the copy.
func TestOwnerStaysDuringACopy(t *testing.T) {
	inBubble(t, func(b *harness) {
		b.up()
		b.create(3)
		b.joiner("d", "http://a").start()
		b.leased("d")
		<-time.After(time.Minute) // the tables are at their places, and may be handed over again
		tables, err := b.at("a").admin.Tables(b.Context())
		b.check(err)
		tab := tables[slices.IndexFunc(tables, func(x api.Table) bool { return x.Owner != b.metaLeader() })]
		b.block(func(from, to string, m wire.Method) bool { return from == tab.Owner && to == "d" && m == 0 })
		_, err = b.at("a").admin.MoveReplica(b.Context(), tab.Name, tab.Owner, "d")
		b.check(err)
		b.never(5*time.Second, "another owner", func() bool {
			route, _ := b.at("a").cluster.Peers.Find(tab.Name)
			return route.Owner != tab.Owner
		})
		b.block(nil)
		b.within(20*time.Second, "the end of the move", func() bool { return !b.at("a").moving(tab.Name) })
	})
}
