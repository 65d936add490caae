package cluster

import (
	"testing"

	"tidal/node/internal/format/wire"
)

// TestRetiredMembersAreNotMissed: a crash at the end of a removal must not make the remaining nodes unready.
func TestRetiredMembersAreNotMissed(t *testing.T) {
	members := []wire.Member{{Node: "a"}, {Node: "b"}, {Node: "c"}, {Node: "d", Retired: true}, {Node: "e", Retired: true}}
	if all, _ := countHeard(members, []string{"a", "b", "d"}); all.Heard != 2 || all.Total != 3 {
		t.Errorf("the node hears %d of %d members, want 2 of 3", all.Heard, all.Total)
	}
}
