package scale_test

import (
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"tidal/node/api"
	"tidal/node/internal/format/wire"
)

// balance returns the report of node c after some time.
func (b *fixture) balance(after time.Duration) api.Balance {
	b.t.Helper()
	<-time.After(after)
	got, err := b.nodes["c"].Balance(b.t.Context())
	if err != nil {
		b.t.Fatal(err)
	}
	return got
}

func TestMoveWithoutProgressNamesItsCauseAfterTenSeconds(t *testing.T) {
	copyToD := wire.MoveWait{Table: 2, For: time.Minute, What: "its replica on node d", Receiver: "d"}
	for name, c := range map[string]struct {
		set  func(*fixture)
		want string
	}{
		"no owner":           {func(*fixture) {}, "table t waits for an owner: no node that answers reports on the move"},
		"the owner's cause":  {func(b *fixture) { b.waits = []wire.MoveWait{{Table: 2, For: time.Minute, What: "a quorum"}} }, "table t waits for a quorum"},
		"the owner advances": {func(b *fixture) { b.waits = []wire.MoveWait{{Table: 2, For: time.Second, What: "a quorum"}} }, ""},
		"no copy":            {func(b *fixture) { b.waits = []wire.MoveWait{copyToD} }, "table t waits for its replica on node d"},
		"no room":            {func(b *fixture) { b.waits, b.room = []wire.MoveWait{copyToD}, 1e9 }, "table t waits for disk space on node d"},
		"the copy has stopped": {
			func(b *fixture) { b.waits, b.received = []wire.MoveWait{copyToD}, func() float64 { return 0.4 } },
			"table t waits for its copy to node d, which has stopped at 40 %",
		},
		"the copy advances": {func(b *fixture) {
			began := time.Now()
			b.waits, b.received = []wire.MoveWait{copyToD}, func() float64 { return time.Since(began).Hours() }
		}, ""},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				b := newFixture(t)
				b.locked(func() { b.received = nil; c.set(b) })
				b.must(wire.MetaCommand{Kind: wire.MetaMoveReplica, Table: 2, From: "c", To: "d"})
				if got := b.balance(9 * time.Second); len(got.Blocked) > 0 {
					t.Errorf("after 9 s: %q", got.Blocked)
				}
				if got := b.balance(3 * time.Second); strings.Join(got.Blocked, "; ") != c.want || got.Moves[0].Waiting != c.want {
					t.Errorf("blocked %q, waiting %q, want %q", got.Blocked, got.Moves[0].Waiting, c.want)
				}
			})
		})
	}
}

func TestRemovalThatStartsNoMoveNamesTheSilentTarget(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := newFixture(t)
		b.locked(func() { b.silent = "d" })
		if err := b.nodes["c"].RemoveNodes(t.Context(), api.Removal{Nodes: []string{"a"}}); err != nil {
			t.Fatal(err)
		}
		if got := b.balance(15 * time.Second); !slices.ContainsFunc(got.Blocked, func(why string) bool { return strings.Contains(why, "d does not answer") }) {
			t.Errorf("%+v", got)
		}
	})
}

func TestRepairNamesTheBalancerThatIsOff(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := newFixture(t)
		if err := b.nodes["c"].SetBalance(t.Context(), api.BalanceSettings{Enabled: new(false)}); err != nil {
			t.Fatal(err)
		}
		b.expire("a")
		if got := b.balance(11 * time.Minute); !slices.Equal(got.Blocked, []string{"the repair waits for `tidal cluster balance on`"}) {
			t.Errorf("%+v", got)
		}
	})
}

func TestRemovalIsRefusedByTheRulesOfTheBalancer(t *testing.T) {
	for want, obstruct := range map[string]func(*fixture){
		"d is draining": func(b *fixture) {
			b.must(wire.MetaCommand{Kind: wire.MetaDrainLease, Incarnation: api.Incarnation{Node: "d", Start: 1}, Draining: true})
		},
		"d has too little disk space": func(b *fixture) { b.locked(func() { b.room = 1e9 }) },
	} {
		synctest.Test(t, func(t *testing.T) {
			b := newFixture(t)
			obstruct(b)
			err := b.nodes["c"].RemoveNodes(t.Context(), api.Removal{Nodes: []string{"a"}})
			if m, _ := b.View().Member("a"); api.CodeOf(err) != api.CodeConflict || !strings.Contains(err.Error(), want) || m.Leaving {
				t.Errorf("%v, leaving %t; want a conflict with %q", err, m.Leaving, want)
			}
		})
	}
}
