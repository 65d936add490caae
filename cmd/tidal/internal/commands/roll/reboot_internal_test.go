package roll

import (
	"testing"

	"tidal/roll"
)

func TestRebootOfAMachineWithTwoNodesIsBlocked(t *testing.T) {
	for addresses, want := range map[[2]string]roll.Level{
		{"https://h1:8433", "https://h2:8433"}:               roll.OK,
		{"https://h1:8433", "https://h1:8434"}:               roll.Block,
		{"https://127.0.0.1:8433", "https://127.0.0.2:8433"}: roll.Block,
	} {
		v := &roll.View{Nodes: []roll.Node{{ID: "a", Address: addresses[0]}, {ID: "b", Address: addresses[1]}}}
		if c := checkHosts(v, v.Nodes[:1]); c.Level != want {
			t.Errorf("%v: %+v", addresses, c)
		}
	}
}
