package listing

import (
	"strings"
	"testing"

	"tidal/node/api"
)

func TestHintNamesWhyATableIsOutsideItsZones(t *testing.T) {
	members := []api.Member{{Node: "a", Zone: "east"}, {Node: "b", Zone: "west"}, {Node: "c"}}
	table := api.Table{Name: "t", Replicas: []api.Replica{{Node: "a"}, {Node: "c"}}}
	for zones, want := range map[api.Zones]string{
		"north,south": "no node is in zone north or south; `tidal tables prefer t`",
		"west":        "no replica in zone west; `tidal tables move` can bring a replica to node b",
		"west,east":   "returns when its replica in zone west or east serves",
	} {
		table.PreferredZones = zones
		if got := farTableHint(&table, zones.List(), members); !strings.Contains(got, want) {
			t.Errorf("with the zones %s: got %q, want %q", zones, got, want)
		}
	}
}
