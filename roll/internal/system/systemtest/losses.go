package systemtest

import (
	"hash/maphash"
	"slices"
	"strings"
	"testing"

	"tidal/roll/internal/facts"
	"tidal/roll/internal/system"
)

// Losses compares a node as a roll does, and returns what it has lost, joined by "; ". restart changes the recorded
// answers between the two looks.
func Losses(t *testing.T, cluster system.Cluster, node string, restart func()) string {
	t.Helper()

	baseline := facts.NewBaseline(cluster.Facts(t.Context(), node))
	restart()

	toleratesNothing := func(facts.Fact) bool { return false }
	return strings.Join(baseline.Compare(t.Context(), cluster, node, toleratesNothing), "; ")
}

// Changes compares the settings of a node as a roll does, and returns the changes that nothing explains, joined by "; ".
// The operator has named those in accepted.
func Changes(t *testing.T, cluster system.Cluster, node string, restart func(), accepted ...string) string {
	t.Helper()
	inspected, isInspectable := cluster.(system.Inspectable)
	if !isInspectable {
		t.Fatal("the profile tells no settings")
	}

	key := maphash.MakeSeed()
	before := facts.NoteConfiguration(key, inspected.Settings(t.Context(), node))
	restart()
	changes, _ := before.ChangesUntil(facts.NoteConfiguration(key, inspected.Settings(t.Context(), node)), false)

	accepts := func(name string) bool { return slices.Contains(accepted, name) }
	return strings.Join(facts.DescribeChanges(facts.Unaccepted(changes, accepts, len(accepted) > 0)), "; ")
}
