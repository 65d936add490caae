package monitor

import "testing"

func TestNodeOfUnknownStateCountsNeitherAsReadyNorAsNotReady(t *testing.T) {
	facts := Facts{nodes: []nodeFacts{{id: "a", ready: true}, {id: "b"}, {id: "c", readinessUnknown: true}}}

	condition := facts.MinReady(2)

	want := "1 of 3 nodes are ready, and not b; the state of c is unknown"
	if condition.Holds || condition.Found != want {
		t.Errorf("the condition is %+v, want one that fails with %q", condition, want)
	}
}
