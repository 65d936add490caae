package profile

import (
	"strings"
	"testing"
)

func TestCommandThatStopsTwoNodesServesOnlyForLooking(t *testing.T) {
	t.Parallel()
	nodes := []Node{{ID: "a", Host: "h", Port: "1"}, {ID: "b", Host: "h", Port: "2"}}
	for command, wantRefusal := range map[string]bool{"restart-all {host}": true, "restart-one {host} {port}": false} {
		recipe, err := RecipeOf(Cluster{Profile: "valkey", Name: "db", Nodes: nodes, Command: command})
		isRefused := strings.Contains(recipe.WhyNoRoll, "would stop both")
		if err != nil || isRefused != wantRefusal {
			t.Errorf("%s: %q, %v", command, recipe.WhyNoRoll, err)
		}
	}
}
