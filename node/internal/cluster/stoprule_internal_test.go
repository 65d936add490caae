package cluster

import (
	"testing"

	"tidal/node/rules/quorum"
)

// A group of one or two voters can never do without the node, so a wait would only cancel its restart.
func TestStopDoesNotWaitForAGroupWithFewerThanThreeVoters(t *testing.T) {
	facts := stopFacts{node: "a", running: []string{"b", "c"}, answering: quorum.Nodes{"b": nil, "c": nil}}
	for _, voters := range [][]string{{"a"}, {"a", "b"}} {
		why := facts.shortfall(quorum.Group{Voters: voters})
		if why != "" {
			t.Errorf("the stop waits because the group %v would have %s", voters, why)
		}
	}
}
