package cluster_test

import (
	"fmt"
	"slices"
	"sync"
	"testing"
	"time"

	"tidal/node/api"
)

func TestRevocationNamesTheNodesThatMayNotHaveIt(t *testing.T) {
	inBubble(t, func(b *harness) {
		b.up()
		leader := b.at(b.metaLeader())
		_, err := leader.admin.Grant(b.Context(), "app", api.AccessGrant{Tables: []string{"t"}, Role: "writer"})
		b.check(err)
		away := b.others(b.metaLeader())[0]
		revoke := func(want ...string) {
			t.Helper()
			result, failed := leader.admin.RevokeGrants(b.Context(), "app", api.AccessRevocation{Tables: []string{"t"}})
			b.check(failed)
			if !slices.Equal(result.Unconfirmed, want) {
				t.Fatalf("unconfirmed: %v, want %v", result.Unconfirmed, want)
			}
			for _, node := range b.ids {
				if granted := len(b.at(node).cluster.View().AccessOf("app").Grants) > 0; granted != slices.Contains(want, node) {
					t.Errorf("node %s has the grant: %t", node, granted)
				}
			}
		}
		b.isolate(away)
		revoke(away)
		b.block(nil)
		b.within(20*time.Second, "it is back", func() bool { return leader.holds(away) })
		revoke()
	})
}

func TestConcurrentGrantsAreAllKept(t *testing.T) {
	inBubble(t, func(b *harness) {
		b.up()
		var wg sync.WaitGroup
		for i := range 9 {
			wg.Go(func() {
				if _, err := b.at(b.ids[i%3]).admin.Grant(b.Context(), "app", api.AccessGrant{Tables: []string{fmt.Sprint("t", i)}, Role: "reader"}); err != nil {
					t.Error(err)
				}
			})
		}
		wg.Wait()
		if got := b.at("a").cluster.View().AccessOf("app").Grants; len(got) != 9 {
			t.Errorf("got %v", got)
		}
	})
}
