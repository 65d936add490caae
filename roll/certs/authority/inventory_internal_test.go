package authority

import (
	"testing"

	"tidal/node/api"
)

// A restore can lose a revocation, or defer it while a node uses the key.
func TestOnlyRevocationsThatTheClusterEnforcesCount(t *testing.T) {
	inventory := &Inventory{
		Members:  []*Member{{}},
		recorded: []api.Revocation{{Key: "lost"}},
		revoked:  []api.Revocation{{Key: "enforced"}, {Key: "deferred", Deferred: true}},
	}
	for key, want := range map[string]bool{"enforced": true, "deferred": false, "lost": false} {
		if got := inventory.Refuses("01", key); got != want {
			t.Errorf("the %s revocation refuses its key: %t, want %t", key, got, want)
		}
	}
}
