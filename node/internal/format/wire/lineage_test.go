package wire_test

import (
	"testing"

	"tidal/node/api"
	"tidal/node/internal/format/wire"
)

func TestClusterIDShowsItsPredecessors(t *testing.T) {
	wrapping := api.ClusterID{8: 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff}
	for _, first := range []api.ClusterID{wire.NewClusterID(api.ClusterID{}), wrapping} {
		second := wire.NewClusterID(first)
		third, sibling, unrelated := wire.NewClusterID(second), wire.NewClusterID(first), wire.NewClusterID(api.ClusterID{})
		for _, c := range []struct {
			name    string
			id, old api.ClusterID
			want    bool
		}{
			{"one recovery", second, first, true},
			{"two recoveries", third, first, true},
			{"the reverse", first, second, false},
			{"itself", first, first, false},
			{"two recoveries of one cluster", sibling, second, false},
			{"an unrelated cluster", unrelated, first, false},
		} {
			if got := wire.RecoveredFrom(c.id, c.old); got != c.want {
				t.Errorf("%s: RecoveredFrom(%s, %s) = %t", c.name, c.id, c.old, got)
			}
		}
		if sibling == second {
			t.Errorf("two recoveries of one cluster have the same id %s", second)
		}
	}
}
