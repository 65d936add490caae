package recipe

import (
	"testing"

	"tidal/roll/internal/facts"
)

// Otherwise a loss that the operator has accepted would still block the handover of a leader.
func TestProfileLearnsWhichLossesAreAccepted(t *testing.T) {
	cluster, _ := withFakeSystem(t, patroniSettings())
	useTolerance := cluster.Capabilities().UseTolerance
	if useTolerance == nil {
		t.Fatal("a roll cannot name the accepted losses")
	}

	useTolerance(func(fact facts.Fact) bool { return fact.Kind == "user" && fact.Name == "app" })
	for name, want := range map[string]bool{"app": true, "other": false} {
		if got := cluster.acceptsLoss(facts.Fact{Kind: "user", Name: name}); got != want {
			t.Errorf("the loss of the user %s is accepted: %t", name, got)
		}
	}
}
