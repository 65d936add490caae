package tui

import (
	"testing"

	"tidal/node/api"
)

func TestStrayTextDrainsNoNode(t *testing.T) {
	for _, tc := range []struct {
		keys   []string
		drains int
	}{
		{[]string{"d", "y"}, 1},
		{[]string{"d", "x", "y"}, 0},
		{[]string{":", "b", "backspace", "d", "y", "enter"}, 0},
		{[]string{":", "x", "esc", "d", "y"}, 1},
	} {
		sent := &orders{}
		// With more than one table, the dialog would ask for the node's name instead of y.
		cluster := healthyCluster()
		cluster.p.Status.Window.Nodes["a"] = api.Load{Owned: 1}
		local := cluster.p.Locals["a"]
		local.Status.Owned = 1
		cluster.p.Locals["a"] = local
		m := screenOf(t, cluster, "none", true, 80, 24).byName()
		m.o.Source = sent
		for _, key := range tc.keys {
			run(m, m.press(key))
		}
		if len(sent.drained) != tc.drains {
			t.Errorf("the keys %q have drained %q, want %d nodes", tc.keys, sent.drained, tc.drains)
		}
	}
}
