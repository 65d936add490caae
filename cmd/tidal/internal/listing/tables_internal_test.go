package listing

import (
	"testing"

	"tidal/node/api"
)

func TestNodeWithANewDiskIsListedOnce(t *testing.T) {
	table := api.Table{Replicas: []api.Replica{{Node: "c", Leaving: true}, {Node: "a"}, {Node: "b"}, {Node: "c"}}}

	if got := replicaNodes(table); got != "a,b,c" {
		t.Errorf("the replicas are on %s", got)
	}
}
